//! Failure and start counters in PostgreSQL.

use aftercommit_core::{ConsumerName, StoreError};
use async_trait::async_trait;
use sqlx::SqlStr;
use sqlx::postgres::{PgRow, Postgres};

use super::session::{PgSession, texts};
use super::{fault, standalone};
use crate::counters::{Counters, Update};

#[async_trait]
impl Counters for PgSession {
    type Row = PgRow;

    async fn update(
        &mut self,
        consumer: &ConsumerName,
        update: Update<'_>,
    ) -> Result<Vec<PgRow>, StoreError> {
        let (call, sql) = (update.call(), &self.installed.sql);
        let (durable, unsynced) = (&sql.begin_durable, &sql.begin_unsynced);
        let query = |sql: &SqlStr| sqlx::query::<Postgres>(sql.clone()).bind(consumer.as_str());
        let (begin, query) = match update {
            Update::Failure(id, error) => (durable, query(&sql.record_failure).bind(id.as_str()).bind(error)),
            Update::Start(id) => (durable, query(&sql.record_start).bind(id.as_str())),
            Update::DeadLetter(id) => (durable, query(&sql.record_dead_letter).bind(id.as_str())),
            Update::Forget(ids) => (durable, query(&sql.forget).bind(texts(ids))),
            // These two must survive a crash of the consumer, but not of the server.
            Update::FirstStarts(ids) => (unsynced, query(&sql.record_first_starts).bind(texts(ids))),
            Update::ForgetStarts(ids) => (unsynced, query(&sql.forget_starts).bind(texts(ids))),
        };
        let (begin, query) = (begin.clone(), query.persistent(self.shared.options.named_statements));
        standalone::run(self, call, begin, query).await
    }

    fn decode_error(&self, call: &'static str, source: sqlx::Error) -> StoreError {
        fault::error(fault::of_statement(&source), call, source)
    }
}
