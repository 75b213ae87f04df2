//! `InboxAdmin` for PostgreSQL.

use aftercommit_inbox::admin::{Entry, Filter, Summary};
use aftercommit_inbox::{InboxAdmin, StoreError};
use async_trait::async_trait;

use super::store::PgInbox;
use crate::clock::Clock;
use crate::inbox_admin;

#[async_trait]
impl InboxAdmin for PgInbox {
    async fn list(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let sql = inbox_admin::list(&Clock::POSTGRES, filter, limit);
        let rows = self
            .fetch("listing the inbox", &sql, |query| query.bind(&filter.consumer).bind(&filter.id))
            .await?;
        Ok(rows.into_iter().map(inbox_admin::entry).collect())
    }

    async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        let sql = inbox_admin::stats(&Clock::POSTGRES, consumer);
        let rows = self.fetch("counting the inbox", &sql, |query| query.bind(consumer)).await?;
        Ok(rows.into_iter().map(inbox_admin::summary).collect())
    }
}
