//! Per-aggregate sequence tracking in SQLite.

use std::sync::OnceLock;

use aftercommit_core::ConsumerName;
use aftercommit_inbox::{Advance, InboxStore, SequenceStore, StoreError};
use async_trait::async_trait;
use sqlx::SqlStr;
use sqlx::sqlite::SqliteConnection;

use super::options::SqliteInboxOptions;
use super::store::SqliteInbox;
use super::{migrate, standalone};
use crate::sequences;

pub(super) struct Statements {
    advance: SqlStr,
    last: SqlStr,
    skip: SqlStr,
    record_source: SqlStr,
    sources: SqlStr,
    records_sources: OnceLock<bool>,
}

/// An event that arrives before its aggregate's first also inserts a row, which is rolled back with the failed attempt.
pub(super) const ADVANCE: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) \
    VALUES (?1, ?2, iif(?3 = 1 OR ?4, ?3, 0)) \
    ON CONFLICT (consumer_name, aggregate_id) \
    DO UPDATE SET last_applied = ?3, updated_at = strftime('%Y-%m-%dT%H:%M:%fZ', 'now') \
    WHERE s.last_applied = ?3 - 1 RETURNING last_applied";

const RECORD_SOURCE: &str = "INSERT INTO {aggregates} (consumer_name, aggregate_id, source) VALUES (?1, ?2, ?3) ON CONFLICT DO NOTHING";

/// Runs after an advance that changed nothing.
const LAST: &str = "SELECT last_applied FROM {sequences} WHERE consumer_name = ?1 AND aggregate_id = ?2";

const SKIP: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) VALUES (?1, ?2, ?3) \
    ON CONFLICT (consumer_name, aggregate_id) \
    DO UPDATE SET last_applied = excluded.last_applied, updated_at = strftime('%Y-%m-%dT%H:%M:%fZ', 'now') \
    WHERE s.last_applied < excluded.last_applied RETURNING 1";

impl Statements {
    pub(super) fn new(options: &SqliteInboxOptions) -> Self {
        let tables = options.tables();
        Self {
            advance: tables.sql(ADVANCE),
            last: tables.sql(LAST),
            skip: tables.sql(SKIP),
            record_source: tables.sql(RECORD_SOURCE),
            sources: tables.sql(sequences::SOURCES),
            records_sources: OnceLock::new(),
        }
    }
}

const CALL: &str = "advancing a sequence";

impl SqliteInbox {
    async fn records_sources(&self, db: &mut SqliteConnection) -> Result<bool, StoreError> {
        if let Some(known) = self.sequences().records_sources.get() {
            return Ok(*known);
        }
        let exists = migrate::exists(db, &self.tables().aggregates)
            .await
            .map_err(|source| self.error(CALL, source))?;
        if self.sequences().records_sources.set(exists).is_ok() && !exists {
            sequences::warn_of_unrecorded_sources();
        }
        Ok(exists)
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
        let failed = |source| self.error(CALL, source);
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

    async fn advance_from(
        &self,
        db: &mut SqliteConnection,
        consumer: &ConsumerName,
        source: &str,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError> {
        let advance = self.advance(db, consumer, aggregate, sequence, anywhere).await?;
        if advance == Advance::Next && self.records_sources(db).await? {
            let query = sqlx::query(self.sequences().record_source.clone())
                .bind(consumer.as_str())
                .bind(aggregate)
                .bind(source);
            query.execute(db).await.map_err(|source| self.error(CALL, source))?;
        }
        Ok(advance)
    }

    async fn sources_of(
        &self,
        db: &mut SqliteConnection,
        consumer: &ConsumerName,
        aggregate: &str,
    ) -> Result<Vec<String>, StoreError> {
        if !self.records_sources(db).await? {
            return Ok(Vec::new());
        }
        let query =
            sqlx::query_scalar(self.sequences().sources.clone()).bind(consumer.as_str()).bind(aggregate);
        query.fetch_all(db).await.map_err(|source| self.error(CALL, source))
    }

    async fn last_applied(
        &self,
        consumer: &ConsumerName,
        aggregates: &[String],
    ) -> Result<Vec<i64>, StoreError> {
        sequences::last_applied(self, consumer, aggregates).await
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
