//! A handler may switch to a role without access to the inbox. The store returns to its own role for its statements, and then to
//! the handler's, under which deferred triggers run.

use aftercommit_core::StoreError;
use sqlx::{AssertSqlSafe, Row as _};

use super::PgSession;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::fault;
use crate::dialect::postgres::prepared::{Literal, inline};
use crate::session::Phase;

const CALL: &str = "switching the role";

impl PgSession {
    pub(super) async fn current_role(&mut self) -> Result<String, StoreError> {
        let response =
            with_timeout(self.start_call(), sqlx::raw_sql("SHOW role").fetch_one(self.conn())).await;
        self.finish_call(CALL, response.and_then(|row| row.try_get(0)), fault::of_statement, Phase::Open)
    }

    /// Switches until the end of the transaction. Sends nothing if the roles are the same.
    pub(super) async fn switch_role(&mut self, from: &str, to: &str) -> Result<(), StoreError> {
        if from == to {
            return Ok(());
        }
        let sql = inline("SELECT set_config('role', $1, true)", &self.installed.tables, &[Literal::text(to)]);
        let response =
            with_timeout(self.start_call(), sqlx::raw_sql(AssertSqlSafe(sql)).execute(self.conn())).await;
        self.finish_call(CALL, response.map(drop), fault::of_statement, Phase::Open)
    }
}
