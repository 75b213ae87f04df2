//! Per-aggregate sequence tracking in SQLite.

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::SequenceStore;
use aftercommit_inbox::driver::Advance;
use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;

use super::inbox::SqliteInbox;
use crate::sequences;

const CALL: &str = "advancing a sequence";

#[async_trait]
impl SequenceStore for SqliteInbox {
    async fn advance_from(
        &self,
        db: &mut SqliteConnection,
        consumer: &ConsumerName,
        source: &str,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError> {
        let failed = |source| self.error(CALL, source);
        let query = sqlx::query_scalar(self.0.sequences.advance.clone())
            .bind(consumer.as_str())
            .bind(aggregate)
            .bind(sequence)
            .bind(anywhere);
        match query.fetch_optional(&mut *db).await.map_err(failed)? {
            Some(now) if now == sequence => {
                let query = sqlx::query(self.0.sequences.record_source.clone())
                    .bind(consumer.as_str())
                    .bind(aggregate)
                    .bind(source);
                query.execute(db).await.map_err(failed)?;
                return Ok(Advance::Next);
            }
            Some(now) => return Ok(Advance::After(now)),
            None => {}
        }
        let query = sqlx::query_scalar(self.0.sequences.last.clone()).bind(consumer.as_str()).bind(aggregate);
        query.fetch_one(db).await.map(Advance::After).map_err(failed)
    }

    async fn sources_of(
        &self,
        db: &mut SqliteConnection,
        consumer: &ConsumerName,
        aggregate: &str,
    ) -> Result<Vec<String>, StoreError> {
        let query =
            sqlx::query_scalar(self.0.sequences.sources.clone()).bind(consumer.as_str()).bind(aggregate);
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
        sequences::skip(self, consumer, aggregate, sequence).await
    }
}
