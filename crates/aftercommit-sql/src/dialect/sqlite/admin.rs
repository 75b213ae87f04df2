//! `InboxAdmin` for SQLite.

use aftercommit_inbox::admin::{Entry, Filter, Summary};
use aftercommit_inbox::{InboxAdmin, StoreError};
use async_trait::async_trait;

use super::store::SqliteInbox;
use crate::clock::Clock;
use crate::inbox_admin;

#[async_trait]
impl InboxAdmin for SqliteInbox {
    async fn list(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
        self.check_additions().await?;
        let query = self.query(&inbox_admin::list(&Clock::SQLITE, filter, limit));
        let rows = self.read("listing the inbox", query.bind(&filter.consumer).bind(&filter.id)).await?;
        Ok(rows.into_iter().map(inbox_admin::entry).collect())
    }

    async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        self.check_additions().await?;
        let query = self.query(&inbox_admin::stats(&Clock::SQLITE, consumer)).bind(consumer);
        Ok(self.read("counting the inbox", query).await?.into_iter().map(inbox_admin::summary).collect())
    }
}
