//! Per-aggregate sequence tracking in SQLite.

use aftercommit_core::ConsumerName;
use aftercommit_inbox::{Advance, InboxStore, SequenceStore, StoreError};
use async_trait::async_trait;
use sqlx::SqlStr;
use sqlx::sqlite::SqliteConnection;

use super::options::SqliteInboxOptions;
use super::standalone;
use super::store::SqliteInbox;

pub(super) struct Statements {
    advance: SqlStr,
    last: SqlStr,
    skip: SqlStr,
}

/// An event that arrives before its aggregate's first also inserts a row, which is rolled back with the failed attempt.
pub(super) const ADVANCE: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) \
    VALUES (?1, ?2, iif(?3 = 1 OR ?4, ?3, 0)) \
    ON CONFLICT (consumer_name, aggregate_id) \
    DO UPDATE SET last_applied = ?3, updated_at = strftime('%Y-%m-%dT%H:%M:%fZ', 'now') \
    WHERE s.last_applied = ?3 - 1 RETURNING last_applied";

/// Runs after an advance that changed nothing.
const LAST: &str = "SELECT last_applied FROM {sequences} WHERE consumer_name = ?1 AND aggregate_id = ?2";

const SKIP: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) VALUES (?1, ?2, ?3) \
    ON CONFLICT (consumer_name, aggregate_id) \
    DO UPDATE SET last_applied = excluded.last_applied, updated_at = strftime('%Y-%m-%dT%H:%M:%fZ', 'now') \
    WHERE s.last_applied < excluded.last_applied RETURNING 1";

impl Statements {
    pub(super) fn new(options: &SqliteInboxOptions) -> Self {
        let tables = options.tables();
        Self { advance: tables.sql(ADVANCE), last: tables.sql(LAST), skip: tables.sql(SKIP) }
    }
}

#[async_trait]
impl SequenceStore for SqliteInbox {
    async fn advance(
        &self,
        db: &mut SqliteConnection,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError> {
        let failed = |source| self.error("advancing a sequence", source);
        let query = sqlx::query_scalar(self.sequences().advance.clone())
            .bind(consumer.as_str())
            .bind(aggregate)
            .bind(sequence)
            .bind(anywhere);
        match query.fetch_optional(&mut *db).await.map_err(failed)? {
            Some(now) if now == sequence => return Ok(Advance::Next),
            Some(now) => return Ok(Advance::After(now)),
            None => {}
        }
        let query = sqlx::query_scalar(self.sequences().last.clone()).bind(consumer.as_str()).bind(aggregate);
        query.fetch_one(db).await.map(Advance::After).map_err(failed)
    }

    async fn skip(
        &self,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
    ) -> Result<bool, StoreError> {
        let query =
            sqlx::query(self.sequences().skip.clone()).bind(consumer.as_str()).bind(aggregate).bind(sequence);
        let changed = standalone::run(&mut self.open().await?, "skipping a sequence number", query).await?;
        Ok(!changed.is_empty())
    }
}
