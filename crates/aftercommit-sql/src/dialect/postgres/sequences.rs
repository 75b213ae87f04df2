//! Per-aggregate sequence tracking in PostgreSQL.

use aftercommit_core::ConsumerName;
use aftercommit_inbox::{Advance, InboxStore, SequenceStore, StoreError};
use async_trait::async_trait;
use sqlx::SqlStr;
use sqlx::postgres::PgConnection;

use super::store::PgInbox;
use super::{fault, standalone};
use crate::names::Tables;

pub(super) struct Statements {
    advance: SqlStr,
    last: SqlStr,
    skip: SqlStr,
}

/// ON CONFLICT locks the row and sees the latest committed value, or fails to serialize if that is outside the
/// snapshot. An event that arrives before its aggregate's first also inserts a row, so that concurrent transactions
/// conflict on it. That row is rolled back with the failed attempt.
const ADVANCE: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) \
    VALUES ($1, $2, CASE WHEN $3::bigint = 1 OR $4::bool THEN $3 ELSE 0 END) \
    ON CONFLICT (consumer_name, aggregate_id) DO UPDATE SET last_applied = $3, updated_at = now() \
    WHERE s.last_applied = $3 - 1 RETURNING last_applied";

/// Runs after an advance that changed nothing, which has locked the row.
const LAST: &str = "SELECT last_applied FROM {sequences} WHERE consumer_name = $1 AND aggregate_id = $2";

const SKIP: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) VALUES ($1, $2, $3) \
    ON CONFLICT (consumer_name, aggregate_id) DO UPDATE SET last_applied = excluded.last_applied, updated_at = now() \
    WHERE s.last_applied < excluded.last_applied RETURNING 1";

impl Statements {
    pub(super) fn new(tables: &Tables) -> Self {
        Self { advance: tables.sql(ADVANCE), last: tables.sql(LAST), skip: tables.sql(SKIP) }
    }
}

#[async_trait]
impl SequenceStore for PgInbox {
    async fn advance(
        &self,
        db: &mut PgConnection,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError> {
        let installed = self.installation_on(db).await?;
        let failed = |source| fault::error(fault::of_statement(&source), "advancing a sequence", source);
        let query = sqlx::query_scalar(installed.sequences.advance.clone())
            .bind(consumer.as_str())
            .bind(aggregate)
            .bind(sequence)
            .bind(anywhere)
            .persistent(self.options().named_statements);
        match query.fetch_optional(&mut *db).await.map_err(failed)? {
            Some(now) if now == sequence => return Ok(Advance::Next),
            Some(now) => return Ok(Advance::After(now)),
            None => {}
        }
        let query = sqlx::query_scalar(installed.sequences.last.clone())
            .bind(consumer.as_str())
            .bind(aggregate)
            .persistent(self.options().named_statements);
        query.fetch_one(db).await.map(Advance::After).map_err(failed)
    }

    async fn skip(
        &self,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
    ) -> Result<bool, StoreError> {
        let installed = self.installation().await?;
        let query = sqlx::query(installed.sequences.skip.clone())
            .bind(consumer.as_str())
            .bind(aggregate)
            .bind(sequence)
            .persistent(self.options().named_statements);
        let begin = installed.sql.begin_durable.clone();
        let changed =
            standalone::run(&mut self.open().await?, "skipping a sequence number", begin, query).await?;
        Ok(!changed.is_empty())
    }
}
