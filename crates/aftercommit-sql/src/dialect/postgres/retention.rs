//! Retention in PostgreSQL.
//!
//! A prune walks the table's pages in order. That needs no index on `processed_at`, which every insert would pay for and a
//! migration would have to build.

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::RetentionStore;
use aftercommit_inbox::driver::retention::Prune;
use async_trait::async_trait;
use sqlx::postgres::{PgArguments, PgRow, Postgres};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, FromRow};

use super::inbox::PgInbox;
use super::standalone;
use crate::dialect::forwarding::impl_retention_store;
use crate::retention;

/// The maximum number of records that one transaction deletes.
const BATCH: i64 = 1000;

/// The pages that one statement reads: 1 MiB, or about 10,000 records.
const WINDOW: i64 = 128;

/// The pages of the table or of its largest partition, and whether the server can scan a range of them.
const EXTENT: &str = "SELECT greatest(pg_relation_size({messages_regclass}), \
    (SELECT max(pg_relation_size(relid)) FROM pg_partition_tree({messages_regclass}))) / current_setting('block_size')::bigint, \
    current_setting('server_version_num')::int >= 140000";

/// The concatenation keeps the planner off the primary key, by which each batch would read all of a consumer's records.
const EXPIRED: &str = "consumer_name || '' = $1 AND processed_at < $2";

type PgQuery = Query<'static, Postgres, PgArguments>;

impl PgInbox {
    /// Runs a statement in its own transaction. It is planned each time, because its best plan depends on the parameters.
    pub(super) async fn fetch<T: for<'r> FromRow<'r, PgRow>>(
        &self,
        call: &'static str,
        sql: &str,
        bind: impl FnOnce(PgQuery) -> PgQuery + Send,
    ) -> Result<Vec<T>, StoreError> {
        let mut session = self.open_in_turn().await?;
        let query = bind(sqlx::query(AssertSqlSafe(session.installed.tables.fill(sql)))).persistent(false);
        let begin = session.installed.sql.begin_durable.clone();
        standalone::decode(call, &standalone::run(&mut session, call, begin, query).await?)
    }

    /// Sums the counts that a statement over one consumer's expired rows returns.
    async fn count(&self, call: &'static str, sql: &str, prune: &Prune) -> Result<i64, StoreError> {
        let bind = |query: PgQuery| query.bind(prune.consumer.as_str()).bind(prune.before);
        Ok(self.fetch::<(i64,)>(call, sql, bind).await?.into_iter().map(|(count,)| count).sum())
    }
}

impl_retention_store!(
    #[async_trait]
    impl RetentionStore for PgInbox {
        async fn prune_records(&self, prune: &Prune, cursor: &mut Option<String>) -> Result<u64, StoreError> {
            const CALL: &str = "pruning inbox records";
            let first: i64 = match cursor.as_deref() {
                Some(page) => page
                    .parse()
                    .map_err(|_| StoreError::new(Fault::Refused, "the prune cursor is from another store"))?,
                None => 0,
            };
            let (pages, scans_ranges): (i64, bool) =
                self.fetch(CALL, EXTENT, |query| query).await?.pop().unwrap_or_default();
            let is_not_needed = retention::is_not_needed(self).await?;
            let expired = format!(
                "{{messages}} AS m WHERE {} AND {EXPIRED} AND {is_not_needed}",
                window(first, scans_ranges)
            );
            let sql = if prune.dry_run {
                format!("SELECT count(*) FROM {expired}")
            } else {
                delete(&expired, prune.archive)
            };
            let count = self.count(CALL, &sql, prune).await?;
            let next = if count >= BATCH && !prune.dry_run { first } else { first + WINDOW };
            *cursor = (next < pages).then(|| next.to_string());
            Ok(count.unsigned_abs())
        }

        async fn prune_attempts(&self, prune: &Prune) -> Result<u64, StoreError> {
            let sql = retention::prune_attempts("$2", "FOR UPDATE SKIP LOCKED", prune.dry_run);
            Ok(self.count("pruning attempt counters", &sql, prune).await?.unsigned_abs())
        }
    }
);

/// Selects the rows of [`WINDOW`] pages. PostgreSQL 13 can fetch only listed positions; a row takes at least 28 bytes of a page.
fn window(first: i64, scans_ranges: bool) -> String {
    let end = first + WINDOW;
    if scans_ranges {
        return format!("ctid >= '({first},0)' AND ctid < '({end},0)'");
    }
    format!(
        "ctid = ANY (ARRAY(SELECT format('(%s,%s)', page, slot)::tid FROM generate_series({first}, {end} - 1) AS page, \
         generate_series(1, current_setting('block_size')::int / 28) AS slot))"
    )
}

/// The condition is repeated because partitions share positions.
fn delete(expired: &str, archive: bool) -> String {
    let archive = if archive {
        format!(", archived AS ({})", retention::archive("deleted WHERE true"))
    } else {
        String::new()
    };
    format!(
        "WITH deleted AS (DELETE FROM {{messages}} WHERE ctid = ANY (ARRAY(SELECT ctid FROM {expired} LIMIT {BATCH})) \
         AND {EXPIRED} RETURNING consumer_name, message_id, processed_at, event_type), \
         leases AS ({}), marked AS ({}){archive} SELECT count(*) FROM deleted",
        retention::delete_leases("deleted"),
        retention::mark_pruned("deleted"),
    )
}
