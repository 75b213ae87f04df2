//! Per-aggregate sequence tracking in PostgreSQL.

use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::SequenceStore;
use aftercommit_inbox::driver::Advance;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;

use super::fault;
use super::inbox::PgInbox;
use crate::sequences;

fn failed(source: sqlx::Error) -> StoreError {
    fault::statement_error("advancing a sequence", source)
}

#[async_trait]
impl SequenceStore for PgInbox {
    async fn advance_from(
        &self,
        db: &mut PgConnection,
        consumer: &ConsumerName,
        source: &str,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError> {
        let installed = self.installation_on(db).await?;
        let query = sqlx::query_scalar(installed.sequences.advance.clone())
            .bind(consumer.as_str())
            .bind(aggregate)
            .bind(sequence)
            .bind(anywhere)
            .bind(source)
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

    async fn sources_of(
        &self,
        db: &mut PgConnection,
        consumer: &ConsumerName,
        aggregate: &str,
    ) -> Result<Vec<String>, StoreError> {
        let query = sqlx::query_scalar(self.installation_on(db).await?.sequences.sources.clone());
        query
            .bind(consumer.as_str())
            .bind(aggregate)
            .persistent(self.options().named_statements)
            .fetch_all(db)
            .await
            .map_err(failed)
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
