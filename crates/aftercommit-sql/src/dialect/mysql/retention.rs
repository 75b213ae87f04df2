//! Retention in MySQL.
//!
//! A prune walks the primary key, which is the table's physical order. That needs no index on `processed_at`, which every insert would
//! pay for.

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::RetentionStore;
use aftercommit_inbox::driver::retention::Prune;
use async_trait::async_trait;

use super::inbox::MySqlInbox;
use super::syntax::{DIALECT, text};
use crate::dialect::forwarding::impl_retention_store;
use crate::executor::{Database as _, Executor as _, Row, list};
use crate::retention;

/// The number of rows that one batch reads, and so the maximum that it deletes.
const WINDOW: usize = 1000;

fn ids(rows: &[Row]) -> impl Iterator<Item = &str> {
    rows.iter().filter_map(|row| row.text(0))
}

impl_retention_store!(
    #[async_trait]
    impl RetentionStore for MySqlInbox {
        async fn prune_records(&self, prune: &Prune, cursor: &mut Option<String>) -> Result<u64, StoreError> {
            const CALL: &str = "pruning inbox records";
            let consumer = text(prune.consumer.as_str());
            let after = text(cursor.as_deref().unwrap_or_default());
            let is_expired = format!(
                "processed_at < {} AND {}",
                DIALECT.clock.at(prune.before),
                retention::is_not_needed(self).await?
            );
            let mut session = self.open_in_turn().await?;
            // With an equality on the consumer, the server may read from its first record.
            let scan = format!(
                "SELECT message_id, {is_expired} FROM (SELECT consumer_name, message_id, processed_at FROM {{messages}} FORCE INDEX (PRIMARY) \
                 WHERE (consumer_name = {consumer} AND message_id > {after}) OR consumer_name > {consumer} \
                 ORDER BY consumer_name, message_id LIMIT {WINDOW}) AS m WHERE consumer_name = {consumer} ORDER BY message_id"
            );
            let mut rows = session.script(CALL, &scan).await?;
            let last = rows.last().filter(|_| rows.len() == WINDOW).map(|row| row.string(0));
            rows.retain(|row| row.is_true(1));
            if !rows.is_empty() && !prune.dry_run {
                let of = |rows: &[Row]| {
                    format!(
                        "{{messages}} AS m FORCE INDEX (PRIMARY) WHERE consumer_name = {consumer} AND message_id IN ({})",
                        list(ids(rows).map(text))
                    )
                };
                let lock = format!(
                    "SELECT message_id, processed_at FROM {} AND {is_expired} FOR UPDATE SKIP LOCKED",
                    of(&rows)
                );
                rows = session.write(CALL, &lock, &[]).await?;
                let mut sql = vec![DIALECT.delete_messages("{leases}", &prune.consumer, ids(&rows))];
                if let Some(newest) =
                    rows.iter().filter_map(|row| row.time(1)).max().map(|time| DIALECT.clock.at(time))
                {
                    sql.push(format!(
                        "INSERT INTO {{retention}} (consumer_name, pruned_through) VALUES ({consumer}, {newest}) \
                         ON DUPLICATE KEY UPDATE pruned_through = greatest(coalesce(pruned_through, {newest}), {newest})"
                    ));
                }
                if prune.archive {
                    sql.push(format!(
                        "INSERT INTO {{archive}} (consumer_name, message_id, processed_at, event_type) \
                         SELECT consumer_name, message_id, processed_at, event_type FROM {} ON DUPLICATE KEY UPDATE archived_at = archived_at",
                        of(&rows)
                    ));
                }
                sql.push(DIALECT.delete_messages("{messages}", &prune.consumer, ids(&rows)));
                session.write_and_commit(CALL, &sql.join("; ")).await?;
            }
            *cursor = last;
            Ok(rows.len() as u64)
        }

        async fn prune_attempts(&self, prune: &Prune) -> Result<u64, StoreError> {
            const CALL: &str = "pruning attempt counters";
            let stale =
                retention::stale_attempts(&text(prune.consumer.as_str()), &DIALECT.clock.at(prune.before));
            if prune.dry_run {
                return Ok(self
                    .select(CALL, &format!("SELECT count(*) FROM {stale}"))
                    .await?
                    .first()
                    .map_or(0, |row| row.count(0)));
            }
            let mut session = self.open_in_turn().await?;
            let rows = session
                .write(
                    CALL,
                    &format!("SELECT message_id FROM {stale} LIMIT {WINDOW} FOR UPDATE SKIP LOCKED"),
                    &[],
                )
                .await?;
            session
                .write_and_commit(CALL, &DIALECT.delete_messages("{attempts}", &prune.consumer, ids(&rows)))
                .await?;
            Ok(rows.len() as u64)
        }
    }
);
