//! Retention in SQLite.
//!
//! A prune walks the primary key, which is the table's physical order. It takes the write lock only for the ranges that have
//! expired records.

use aftercommit_core::StoreError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::RetentionStore;
use aftercommit_inbox::driver::retention::Prune;
use async_trait::async_trait;

use super::inbox::SqliteInbox;
use super::standalone;
use super::store::SqliteQuery;
use crate::dialect::forwarding::impl_retention_store;
use crate::retention;

/// The cutoff, in the format of the stored times.
const CUTOFF: &str = "strftime('%Y-%m-%dT%H:%M:%fZ', $2)";

/// The number of records that one batch reads, and so the maximum that it deletes.
const WINDOW: u32 = 2000;

impl SqliteInbox {
    fn prune_query(&self, sql: &str, prune: &Prune) -> SqliteQuery {
        self.query(sql).bind(prune.consumer.as_str()).bind(prune.before)
    }
}

impl_retention_store!(
    #[async_trait]
    impl RetentionStore for SqliteInbox {
        async fn prune_records(&self, prune: &Prune, cursor: &mut Option<String>) -> Result<u64, StoreError> {
            const CALL: &str = "pruning inbox records";
            let after = cursor.clone().unwrap_or_default();
            let is_expired = format!("processed_at < {CUTOFF} AND {}", retention::is_not_needed(self).await?);
            let scan = format!(
                "SELECT max(message_id), count(*) FILTER (WHERE {is_expired}) FROM (SELECT consumer_name, message_id, processed_at \
                 FROM {{messages}} WHERE consumer_name = $1 AND message_id > $3 ORDER BY message_id LIMIT {WINDOW}) AS m"
            );
            let scanned = self.read(CALL, self.prune_query(&scan, prune).bind(&after)).await?.pop();
            let (last, mut count): (Option<String>, u64) = scanned.unwrap_or_default();
            if count > 0 && !prune.dry_run {
                let expired = format!(
                    "{{messages}} AS m WHERE consumer_name = $1 AND {is_expired} AND message_id > $3 AND message_id <= $4"
                );
                let statements = prune.archive.then(|| retention::archive(&expired)).into_iter().chain([
                    retention::mark_pruned(&expired),
                    retention::delete_leases(&expired),
                    format!("DELETE FROM {expired}"),
                    "SELECT changes()".to_owned(),
                ]);
                let queries =
                    statements.map(|sql| self.prune_query(&sql, prune).bind(&after).bind(&last)).collect();
                let rows = standalone::run_all(&mut self.open().await?, CALL, queries).await?;
                (count,) = self.decode(CALL, &rows)?.pop().unwrap_or_default();
            }
            *cursor = last;
            Ok(count)
        }

        async fn prune_attempts(&self, prune: &Prune) -> Result<u64, StoreError> {
            const CALL: &str = "pruning attempt counters";
            let query = self.prune_query(&retention::prune_attempts(CUTOFF, "", prune.dry_run), prune);
            let counts: Vec<(u64,)> = if prune.dry_run {
                self.read(CALL, query).await?
            } else {
                self.decode(CALL, &standalone::run(&mut self.open().await?, CALL, query).await?)?
            };
            Ok(counts.into_iter().map(|(count,)| count).sum())
        }
    }
);
