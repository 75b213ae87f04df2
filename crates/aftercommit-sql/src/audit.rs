//! The audit log in `inbox_audit`.

use aftercommit_core::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::audit::{AuditLog, Change, Entry, Filter, Progress, Status};
use async_trait::async_trait;

use crate::executor::{Database, Durability, Row, list, or_null};

/// Enough for a target that quotes a whole error.
const MAX_TEXT: usize = 8192;

pub(crate) struct AuditTable(pub(crate) Box<dyn Database>);

impl AuditTable {
    fn text(&self, text: &str, max: usize) -> String {
        (self.0.dialect().text)(&readable(text, max))
    }
}

#[async_trait]
impl AuditLog for AuditTable {
    async fn begin(&self, change: &Change) -> Result<i64, StoreError> {
        const CALL: &str = "recording a change in the audit log";
        self.0.require("{audit}", &["SELECT", "INSERT", "UPDATE"]).await?;
        let now = self.0.dialect().clock.now;
        let sql = format!(
            "INSERT INTO {{audit}} (operator, origin, action, target, message_id, selected, started_at, updated_at) \
             VALUES ({}, {}, {}, {now}, {now}){}",
            list(
                [&change.operator, &change.origin, &change.action, &change.target]
                    .map(|it| self.text(it, MAX_TEXT))
            ),
            or_null(change.message_id.as_ref().map(|id| self.text(id, MAX_FIELD))),
            or_null(change.selected.and_then(|selected| i64::try_from(selected).ok())),
            self.0.dialect().returning_id(),
        );
        let id = self.0.change(CALL, &sql, Durability::Full).await?.first().and_then(|row| row.int(0));
        id.ok_or_else(|| {
            StoreError::new(Fault::Schema, format!("{CALL}: inbox_audit does not have the new row"))
        })
    }

    async fn update(&self, id: i64, progress: &Progress) -> Result<bool, StoreError> {
        let Progress { status, changed, kept, note, .. } = progress;
        let sql = format!(
            "UPDATE {{audit}} SET status = '{}', changed = {changed}, kept = {kept}, note = {}, updated_at = {} WHERE id = {id}; \
             SELECT stopped_by IS NOT NULL FROM {{audit}} WHERE id = {id}",
            status.as_str(),
            self.text(note, MAX_TEXT),
            self.0.dialect().clock.now,
        );
        let durability = if *status == Status::Running { Durability::Unsynced } else { Durability::Full };
        Ok(self.0.change("updating the audit log", &sql, durability).await?.iter().any(|row| row.is_true(0)))
    }

    async fn request_stop(&self, id: i64, operator: &str) -> Result<(), StoreError> {
        let sql = format!(
            "UPDATE {{audit}} SET stopped_by = {} WHERE id = {id} AND status = 'running' AND stopped_by IS NULL",
            self.text(operator, MAX_TEXT)
        );
        self.0.change("requesting a stop", &sql, Durability::Full).await.map(drop)
    }

    async fn list(&self, filter: &Filter, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let clock = &self.0.dialect().clock;
        let of_message =
            filter.message_id.as_ref().map(|id| format!("message_id = {}", self.text(id, MAX_FIELD)));
        let sql = format!(
            "SELECT id, operator, origin, action, target, message_id, selected, \
             CASE WHEN status = 'running' AND updated_at < {} THEN 'interrupted' ELSE status END, changed, kept, note, stopped_by, {} \
             FROM {{audit}} WHERE id <= {} AND {} ORDER BY id DESC LIMIT {}",
            clock.ago(Status::INTERRUPTED_AFTER),
            list(["started_at", "updated_at"].map(clock.micros_of)),
            filter.through.unwrap_or(i64::MAX),
            of_message.as_deref().unwrap_or("true"),
            i64::try_from(limit).unwrap_or(i64::MAX),
        );
        Ok(self.0.select("reading the audit log", &sql, &[]).await?.iter().map(decode).collect())
    }
}

fn decode(row: &Row) -> Entry {
    let mut entry = Entry::default();
    let Entry { change, progress, .. } = &mut entry;
    [change.operator, change.origin, change.action, change.target, progress.note] =
        [1, 2, 3, 4, 10].map(|column| row.string(column));
    (change.message_id, change.selected) =
        (row.text(5).map(str::to_owned), row.int(6).map(i64::unsigned_abs));
    let status = Status::ALL.iter().find(|status| Some(status.as_str()) == row.text(7));
    progress.status = status.copied().unwrap_or(Status::Interrupted);
    [progress.changed, progress.kept] = [8, 9].map(|column| row.count(column));
    (entry.id, entry.stopped_by) = (row.int(0).unwrap_or_default(), row.text(11).map(str::to_owned));
    (entry.started_at, entry.updated_at) = (row.time(12), row.time(13));
    entry
}
