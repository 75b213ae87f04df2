//! The operator's queries for MySQL.

use std::sync::Arc;

use aftercommit_core::{ConsumerName, Finding};
use aftercommit_inbox::admin::{Entry, Filter, Summary};
use aftercommit_inbox::audit::AuditLog;
use aftercommit_inbox::{InboxAdmin, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::check;
use super::inbox::MySqlInbox;
use super::syntax::{DIALECT, text};
use crate::audit::AuditTable;
use crate::executor::{Database as _, Row, Value};
use crate::failures::admin::{AdminDatabase, Syntax};
use crate::inbox_admin;

fn entry(row: &Row) -> Entry {
    let (text, int) =
        (|column| row.text(column).map(str::to_owned), |column| row.int(column)?.try_into().ok());
    let (key, time) = (|column| row.string(column), |column| row.time(column));
    inbox_admin::entry((
        key(0),
        key(1),
        key(2),
        time(3),
        int(4),
        text(5),
        time(6),
        text(7),
        int(8),
        int(9),
        time(10),
        time(11),
        text(12),
    ))
}

fn summary(row: &Row) -> Option<Summary> {
    let (count, time) = (|column| row.int(column), |column| row.time(column));
    let (seconds, archives) = (row.text(8).and_then(|seconds| seconds.parse().ok()), Some(row.is_true(11)));
    Some(inbox_admin::summary((
        row.string(0),
        time(1)?,
        count(2)?,
        count(3)?,
        count(4)?,
        count(5)?,
        time(6),
        time(7),
        seconds,
        time(9),
        time(10),
        archives,
    )))
}

#[async_trait]
impl InboxAdmin for MySqlInbox {
    async fn list(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let sql = inbox_admin::list(&DIALECT, filter, limit);
        let values = [filter.consumer.clone(), filter.id.clone()].map(Value::Text);
        Ok(self.select("listing the inbox", &sql, &values).await?.iter().map(entry).collect())
    }

    async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        let sql = inbox_admin::stats(&DIALECT, consumer);
        let rows =
            self.select("counting the inbox", &sql, &[Value::Text(consumer.map(str::to_owned))]).await?;
        inbox_admin::with_sources(self, rows.iter().filter_map(summary).collect()).await
    }

    async fn retention_states(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        inbox_admin::retention_states(self, consumer).await
    }

    async fn consumers(&self) -> Result<Vec<String>, StoreError> {
        inbox_admin::consumers(self).await
    }

    async fn diagnose(&self) -> Result<Vec<Finding>, StoreError> {
        check::diagnose(self).await
    }

    fn audit_log(&self) -> Option<Arc<dyn AuditLog>> {
        Some(Arc::new(AuditTable(Box::new(self.clone()))))
    }
}

const SYNTAX: Syntax = Syntax {
    character: "char",
    bytes: |bytes| format!("x'{}'", hex::encode(bytes)),
    // The Thai character set has one byte per character and no case beyond ASCII, so the other bytes stay unchanged.
    contains: |column, text| {
        format!("instr(CAST(lower(CONVERT(CAST({column} AS BINARY) USING tis620)) AS BINARY), {text}) > 0")
    },
};

#[async_trait]
impl AdminDatabase for MySqlInbox {
    fn syntax(&self) -> &'static Syntax {
        &SYNTAX
    }

    async fn newest_pruned_record(
        &self,
        consumer: &ConsumerName,
    ) -> Result<Option<OffsetDateTime>, StoreError> {
        if !self.can_read("{retention}").await? {
            return Ok(None);
        }
        let sql = format!(
            "SELECT pruned_through FROM {{retention}} WHERE consumer_name = {}",
            text(consumer.as_str())
        );
        Ok(self.select("reading the retention state", &sql, &[]).await?.first().and_then(|row| row.time(0)))
    }
}
