//! The audit log in `inbox_audit` and `inbox_discards`.

use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::audit::{AuditEntry, AuditFilter, Change, Discarded, Progress, Status};

use crate::executor::{Database, Durability, Row, list, or_null};
use crate::syntax::row_limit;

/// Enough for a target that quotes a whole error.
const MAX_TEXT: usize = 8192;

fn literal(database: &dyn Database, text: &str, max: usize) -> String {
    (database.dialect().text)(&readable(text, max))
}

pub(crate) async fn begin(database: &dyn Database, change: &Change) -> Result<i64, StoreError> {
    const CALL: &str = "recording a change in the audit log";
    let now = database.dialect().clock.now;
    let sql = format!(
        "INSERT INTO {{audit}} (operator, origin, action, target, message_id, selected, started_at, updated_at) \
         VALUES ({}, {}, {}, {now}, {now}){}",
        list(
            [&change.operator, &change.origin, &change.action, &change.target]
                .map(|it| literal(database, it, MAX_TEXT))
        ),
        or_null(change.message_id.as_ref().map(|id| literal(database, id, MAX_FIELD))),
        or_null(change.selected.and_then(|selected| i64::try_from(selected).ok())),
        database.dialect().returning_id(),
    );
    let id = database.change(CALL, &sql, Durability::Full).await?.first().and_then(|row| row.int(0));
    id.ok_or_else(|| StoreError::new(Fault::Schema, format!("{CALL}: inbox_audit does not have the new row")))
}

pub(crate) async fn update(
    database: &dyn Database,
    id: i64,
    progress: &Progress,
) -> Result<bool, StoreError> {
    let Progress { status, changed, kept, note, .. } = progress;
    let sql = format!(
        "UPDATE {{audit}} SET status = '{}', changed = {changed}, kept = {kept}, note = {}, updated_at = {} WHERE id = {id}; \
         SELECT stopped_by IS NOT NULL FROM {{audit}} WHERE id = {id}",
        status.as_str(),
        literal(database, note, MAX_TEXT),
        database.dialect().clock.now,
    );
    let durability = if *status == Status::Running { Durability::Unsynced } else { Durability::Full };
    Ok(database.change("updating the audit log", &sql, durability).await?.iter().any(|row| row.is_true(0)))
}

pub(crate) async fn request_stop(database: &dyn Database, id: i64, operator: &str) -> Result<(), StoreError> {
    let sql = format!(
        "UPDATE {{audit}} SET stopped_by = {} WHERE id = {id} AND status = 'running' AND stopped_by IS NULL",
        literal(database, operator, MAX_TEXT)
    );
    database.change("requesting a stop", &sql, Durability::Full).await.map(drop)
}

pub(crate) async fn entries(
    database: &dyn Database,
    filter: &AuditFilter,
    limit: usize,
) -> Result<Vec<AuditEntry>, StoreError> {
    let condition = match &filter.message_id {
        None => "true".to_owned(),
        Some(id) => {
            let named = format!("message_id = {}", literal(database, id, MAX_FIELD));
            // Without the derived table, MySQL runs the union for each entry.
            format!(
                "id IN (SELECT id FROM (SELECT id FROM {{audit}} WHERE {named} \
                 UNION SELECT audit_id FROM {{discards}} WHERE {named} AND kept = 0) AS changes)"
            )
        }
    };
    let clock = &database.dialect().clock;
    let sql = format!(
        "SELECT id, operator, origin, action, target, message_id, selected, \
         CASE WHEN status = 'running' AND updated_at < {} THEN 'interrupted' ELSE status END, changed, kept, note, stopped_by, {} \
         FROM {{audit}} WHERE id <= {} AND {condition} ORDER BY id DESC LIMIT {}",
        clock.ago(Status::INTERRUPTED_AFTER),
        list(["started_at", "updated_at"].map(clock.micros_of)),
        filter.through.unwrap_or(i64::MAX),
        row_limit(limit),
    );
    Ok(database.select("reading the audit log", &sql).await?.iter().map(decode).collect())
}

pub(crate) async fn add_discarded(
    database: &dyn Database,
    id: i64,
    messages: &[Discarded],
) -> Result<(), StoreError> {
    if messages.is_empty() {
        return Ok(());
    }
    let rows = list(messages.iter().map(|it| {
        let texts = [&it.message_id, &it.consumer, &it.origin]
            .map(|text| or_null(text.as_ref().map(|text| literal(database, text, MAX_FIELD))));
        format!("({id}, {}, {})", it.number, list(texts))
    }));
    let sql = format!(
        "INSERT INTO {{discards}} (audit_id, ordinal, message_id, consumer_name, origin) VALUES {rows}"
    );
    database.change("recording discarded messages in the audit log", &sql, Durability::Full).await.map(drop)
}

pub(crate) async fn withdraw_discarded(
    database: &dyn Database,
    id: i64,
    numbers: &[u64],
) -> Result<(), StoreError> {
    let sql =
        format!("UPDATE {{discards}} SET kept = 1 WHERE audit_id = {id} AND ordinal IN ({})", list(numbers));
    database.change("updating the audit log", &sql, Durability::Full).await.map(drop)
}

pub(crate) async fn discarded(
    database: &dyn Database,
    id: i64,
    after: u64,
    limit: usize,
) -> Result<Vec<Discarded>, StoreError> {
    let sql = format!(
        "SELECT ordinal, message_id, consumer_name, origin FROM {{discards}} \
         WHERE audit_id = {id} AND ordinal > {after} AND kept = 0 ORDER BY ordinal LIMIT {}",
        row_limit(limit)
    );
    let decode = |row: &Row| {
        let mut message = Discarded::default();
        message.number = row.count(0);
        [message.message_id, message.consumer, message.origin] =
            [1, 2, 3].map(|column| row.text(column).map(str::to_owned));
        message
    };
    Ok(database.select("reading the audit log", &sql).await?.iter().map(decode).collect())
}

fn decode(row: &Row) -> AuditEntry {
    let mut entry = AuditEntry::default();
    let AuditEntry { change, progress, .. } = &mut entry;
    [change.operator, change.origin, change.action, change.target, progress.note] =
        [1, 2, 3, 4, 10].map(|column| row.string(column));
    change.message_id = row.text(5).map(str::to_owned);
    change.selected = row.int(6).map(i64::unsigned_abs);
    let status = Status::ALL.iter().find(|status| Some(status.as_str()) == row.text(7));
    progress.status = status.copied().unwrap_or(Status::Interrupted);
    [progress.changed, progress.kept] = [8, 9].map(|column| row.count(column));
    entry.id = row.int(0).unwrap_or_default();
    entry.stopped_by = row.text(11).map(str::to_owned);
    entry.started_at = row.time(12);
    entry.updated_at = row.time(13);
    entry
}
