//! Failure and start counters in SQLite.

use std::sync::Arc;

use aftercommit_core::{ConsumerName, StoreError};
use async_trait::async_trait;
use sqlx::SqlStr;
use sqlx::sqlite::{Sqlite, SqliteRow};

use super::session::{SqliteSession, json};
use super::{fault, standalone};
use crate::counters::{Counters, Update};

#[async_trait]
impl Counters for SqliteSession {
    type Row = SqliteRow;

    async fn update(
        &mut self,
        consumer: &ConsumerName,
        update: Update<'_>,
    ) -> Result<Vec<SqliteRow>, StoreError> {
        let shared = Arc::clone(&self.shared);
        let (call, sql) = (update.call(), &shared.sql);
        let query = |sql: &SqlStr| sqlx::query::<Sqlite>(sql.clone()).bind(consumer.as_str());
        let query = match update {
            Update::Failure(id, error) => query(&sql.record_failure).bind(id.as_str()).bind(error),
            Update::Start(id) => query(&sql.record_start).bind(id.as_str()),
            Update::DeadLetter(id) => query(&sql.record_dead_letter).bind(id.as_str()),
            Update::Forget(ids) => query(&sql.forget).bind(json(ids)),
            Update::FirstStarts(ids) => query(&sql.record_first_starts).bind(json(ids)),
            Update::ForgetStarts(ids) => {
                let deleted = standalone::run(self, call, query(&sql.delete_starts).bind(json(ids))).await?;
                if deleted.len() == ids.len() {
                    return Ok(deleted);
                }
                query(&sql.forget_starts).bind(json(ids))
            }
        };
        standalone::run(self, call, query).await
    }

    fn decode_error(&self, call: &'static str, source: sqlx::Error) -> StoreError {
        fault::error(&self.shared.file(), fault::of_own(&source), call, source)
    }
}
