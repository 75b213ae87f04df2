//! The operator's queries for PostgreSQL.

use std::sync::Arc;

use aftercommit_core::{ConsumerName, Finding};
use aftercommit_inbox::admin::{Entry, Filter, Summary};
use aftercommit_inbox::audit::AuditLog;
use aftercommit_inbox::{InboxAdmin, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::inbox::PgInbox;
use super::syntax::DIALECT;
use crate::audit::AuditTable;
use crate::executor::Database as _;
use crate::failures::admin::{AdminDatabase, Syntax};
use crate::inbox_admin;

#[async_trait]
impl InboxAdmin for PgInbox {
    async fn list(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let sql = inbox_admin::list(&DIALECT, filter, limit);
        let rows = self
            .fetch("listing the inbox", &sql, |query| query.bind(&filter.consumer).bind(&filter.id))
            .await?;
        self.confirm_empty("{messages}", rows.is_empty()).await?;
        Ok(rows.into_iter().map(inbox_admin::entry).collect())
    }

    async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        let sql = inbox_admin::stats(&DIALECT, consumer);
        let rows = self.fetch("counting the inbox", &sql, |query| query.bind(consumer)).await?;
        inbox_admin::with_sources(self, rows.into_iter().map(inbox_admin::summary).collect()).await
    }

    async fn retention_states(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        inbox_admin::retention_states(self, consumer).await
    }

    async fn consumers(&self) -> Result<Vec<String>, StoreError> {
        inbox_admin::consumers(self).await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, StoreError> {
        self.durability_findings().await
    }

    fn audit_log(&self) -> Option<Arc<dyn AuditLog>> {
        Some(Arc::new(AuditTable(Box::new(self.clone()))))
    }
}

const SYNTAX: Syntax = Syntax {
    character: "chr",
    bytes: |bytes| format!("decode('{}', 'hex')", hex::encode(bytes)),
    contains: |column, text| format!("strpos(lower({column} COLLATE \"C\"), {text}) > 0"),
};

#[async_trait]
impl AdminDatabase for PgInbox {
    fn syntax(&self) -> &'static Syntax {
        &SYNTAX
    }

    async fn newest_pruned_record(
        &self,
        consumer: &ConsumerName,
    ) -> Result<Option<OffsetDateTime>, StoreError> {
        self.newest_pruned(consumer).await
    }
}
