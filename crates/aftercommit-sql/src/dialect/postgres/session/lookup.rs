//! Looks up inbox records outside a handler's transaction.

use aftercommit_core::{ConsumerName, MessageId, StoreError};

use super::{PgSession, texts};
use crate::dialect::postgres::prepared::{Literal, inline};
use crate::dialect::postgres::standalone;
use crate::session::claim_results;

impl PgSession {
    pub(super) async fn find_records(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        const CALL: &str = "looking up inbox records";
        const SQL: &str =
            "SELECT message_id FROM {messages} WHERE consumer_name = $1 AND message_id = ANY ($2)";
        let arguments = [Literal::text(consumer.as_str()), Literal::array(&texts(ids))];
        let sql = inline(SQL, &self.installed.tables, &arguments);
        let found: Vec<(String,)> = standalone::decode(CALL, &standalone::script(self, CALL, &sql).await?)?;
        if !found.is_empty() {
            self.confirm_duplicate("").await?;
        }
        Ok(claim_results(ids, found.into_iter().map(|(id,)| id).collect()))
    }
}
