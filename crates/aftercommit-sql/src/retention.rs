//! The SQL of retention that the dialects share. `$1` is the consumer.

use aftercommit_core::{ConsumerName, StoreError};
use time::OffsetDateTime;

use crate::executor::Database;

pub(crate) async fn pruned_through(
    db: &dyn Database,
    consumer: &ConsumerName,
) -> Result<Option<OffsetDateTime>, StoreError> {
    // A hidden row would let a replay repeat a message whose record was pruned.
    db.require_all_rows("{retention}").await?;
    let name = (db.dialect().text)(consumer.as_str());
    let sql = format!("SELECT pruned_through FROM {{retention}} WHERE consumer_name = {name}");
    let rows = db.scan("reading the retention state", &sql).await?;
    Ok(rows.first().and_then(|row| row.time(0)))
}

/// A condition on record `m`: no stored message waits to be checked against it. The scalar subquery is one index lookup per record.
///
/// Fails if stored messages may be hidden. Even a consumer with failures at the broker may have some from an earlier deployment.
pub(crate) async fn is_not_needed(db: &dyn Database) -> Result<&'static str, StoreError> {
    db.require_all_rows("{failures}").await?;
    Ok(
        "(SELECT 1 FROM {failures} AS f WHERE f.message_id = m.message_id AND f.consumer_name = m.consumer_name \
         AND f.state <> 'dead' LIMIT 1) IS NULL",
    )
}

/// Raises `pruned_through` to the newest of the `records` that are being deleted.
pub(crate) fn mark_pruned(records: &str) -> String {
    format!(
        "INSERT INTO {{retention}} AS r (consumer_name, pruned_through) \
         SELECT consumer_name, max(processed_at) FROM {records} GROUP BY consumer_name \
         ON CONFLICT (consumer_name) DO UPDATE SET pruned_through = excluded.pruned_through \
         WHERE r.pruned_through IS NULL OR r.pruned_through < excluded.pruned_through"
    )
}

/// `records` must end with a WHERE clause, which SQLite needs to parse the conflict clause.
pub(crate) fn archive(records: &str) -> String {
    format!(
        "INSERT INTO {{archive}} (consumer_name, message_id, processed_at, event_type) \
         SELECT consumer_name, message_id, processed_at, event_type FROM {records} ON CONFLICT DO NOTHING"
    )
}

pub(crate) fn delete_leases(records: &str) -> String {
    format!(
        "DELETE FROM {{leases}} WHERE consumer_name = $1 AND message_id IN (SELECT message_id FROM {records})"
    )
}

/// The table and the condition of a consumer's stale counters.
///
/// A [start](crate::counters) sets the time too. A stored counter may have none.
pub(crate) fn stale_attempts(consumer: &str, cutoff: &str) -> String {
    format!(
        "{{attempts}} WHERE consumer_name = {consumer} AND (last_failed_at IS NULL OR last_failed_at < {cutoff})"
    )
}

/// Deletes a batch of stale counters and returns a row for each, or counts all of them.
pub(crate) fn prune_attempts(cutoff: &str, lock: &str, dry_run: bool) -> String {
    let stale = stale_attempts("$1", cutoff);
    if dry_run {
        return format!("SELECT count(*) FROM {stale}");
    }
    format!(
        "DELETE FROM {{attempts}} WHERE consumer_name = $1 AND message_id IN (SELECT message_id FROM {stale} LIMIT 1000 {lock}) \
         RETURNING CAST(1 AS bigint)"
    )
}
