//! The outbox suite's fixture, on the store suite's file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::outbox::{OutboxFixture, OutboxStage, Row, Writer};
use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxAdmin;
use aftercommit_sql::SqliteOutbox;
use async_trait::async_trait;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqlitePool, SqlitePoolOptions, SqliteRow};
use sqlx::{ConnectOptions as _, Row as _, Sqlite, Transaction};

use super::{Stage, safe, store_at};

/// Relays write continuously and SQLite's lock is not fair, so a wait can be long on a busy machine.
fn patient(stage: &Stage) -> SqliteConnectOptions {
    safe(&stage.file()).busy_timeout(Duration::from_secs(60))
}

/// Creates one file per test, in this directory.
pub(crate) struct Fixture(pub(crate) PathBuf);

#[async_trait]
impl OutboxFixture<SqliteOutbox> for Fixture {
    async fn stage(&self, _trial: &str) -> Result<Arc<dyn OutboxStage<SqliteOutbox>>, BoxError> {
        let stage = Stage::new(&self.0).await?;
        store_at(safe(&stage.file()), 1).migrate().await?;
        let pool = SqlitePoolOptions::new().max_connections(4).connect_lazy_with(patient(&stage));
        Ok(Arc::new(OutboxOf { stage, pool }))
    }

    fn one_writer(&self) -> Option<&'static str> {
        Some("SQLite has one writer per file")
    }
}

struct OutboxOf {
    stage: Stage,
    /// The application's pool.
    pool: SqlitePool,
}

#[async_trait]
impl OutboxStage<SqliteOutbox> for OutboxOf {
    async fn store(&self) -> Result<SqliteOutbox, BoxError> {
        Ok(store_at(patient(&self.stage), 4).outbox())
    }

    fn admin<'a>(&self, store: &'a SqliteOutbox) -> &'a dyn OutboxAdmin {
        store
    }

    async fn writer(&self, in_transaction: bool) -> Result<Box<dyn Writer<SqliteOutbox>>, BoxError> {
        if in_transaction {
            return Ok(Box::new(Open(self.pool.begin_with("BEGIN IMMEDIATE").await?)));
        }
        Ok(Box::new(Plain(patient(&self.stage).connect().await?)))
    }

    async fn insert(&self, destination: &str, payload: &str, headers: &str) -> Result<(), BoxError> {
        let sql =
            "INSERT INTO outbox_events (destination, payload, headers) VALUES (?1, CAST(?2 AS BLOB), ?3)";
        sqlx::query(sql).bind(destination).bind(payload).bind(headers).execute(&self.pool).await?;
        Ok(())
    }

    async fn pass(&self, time: Duration) -> Result<(), BoxError> {
        let sql = "UPDATE outbox_events SET \
            next_attempt_at = strftime('%Y-%m-%dT%H:%M:%fZ', next_attempt_at, '-' || ?1 || ' seconds'), \
            locked_until = strftime('%Y-%m-%dT%H:%M:%fZ', locked_until, '-' || ?1 || ' seconds'), \
            published_at = strftime('%Y-%m-%dT%H:%M:%fZ', published_at, '-' || ?1 || ' seconds')";
        sqlx::query(sql).bind(time.as_secs_f64()).execute(&self.pool).await?;
        Ok(())
    }

    async fn rows(&self) -> Result<Vec<Row>, BoxError> {
        let sql =
            "SELECT event_id, status, attempts, claims, last_error FROM outbox_events ORDER BY position";
        let rows = sqlx::query(sql).fetch_all(&self.pool).await?;
        let read = |row: &SqliteRow| {
            Ok(Row {
                id: row.try_get(0)?,
                status: row.try_get(1)?,
                attempts: row.try_get(2)?,
                claims: row.try_get(3)?,
                last_error: row.try_get(4)?,
            })
        };
        rows.iter().map(read).collect()
    }
}

struct Open(Transaction<'static, Sqlite>);

#[async_trait]
impl Writer<SqliteOutbox> for Open {
    fn connection(&mut self) -> &mut SqliteConnection {
        &mut self.0
    }

    async fn end(self: Box<Self>, commit: bool) -> Result<(), BoxError> {
        let ended = if commit { self.0.commit().await } else { self.0.rollback().await };
        ended.map_err(Into::into)
    }
}

struct Plain(SqliteConnection);

#[async_trait]
impl Writer<SqliteOutbox> for Plain {
    fn connection(&mut self) -> &mut SqliteConnection {
        &mut self.0
    }

    async fn end(self: Box<Self>, _commit: bool) -> Result<(), BoxError> {
        Ok(())
    }
}
