//! The outbox suite's fixture, on the store suite's file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::outbox::{OutboxFixture, OutboxSandbox, Row, Writer};
use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxAdmin;
use aftercommit_sql::SqliteOutbox;
use async_trait::async_trait;
use sqlx::ConnectOptions as _;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePool, SqlitePoolOptions};

use super::super::event_row;
use super::super::writer::{Open, Plain};
use super::{Sandbox, durable, store_at};

/// Relays write continuously and SQLite's lock is not fair, so a wait can be long on a busy machine.
fn with_long_busy_timeout(sandbox: &Sandbox) -> SqliteConnectOptions {
    durable(&sandbox.file()).busy_timeout(Duration::from_secs(60))
}

/// Creates one file per test, in this directory.
#[derive(Debug)]
pub struct Fixture(pub PathBuf);

#[async_trait]
impl OutboxFixture<SqliteOutbox> for Fixture {
    async fn sandbox(&self, _test: &str) -> Result<Arc<dyn OutboxSandbox<SqliteOutbox>>, BoxError> {
        let sandbox = Sandbox::new(&self.0).await?;
        store_at(durable(&sandbox.file()), 1).migrate().await?;
        let pool =
            SqlitePoolOptions::new().max_connections(4).connect_lazy_with(with_long_busy_timeout(&sandbox));
        Ok(Arc::new(OutboxTables { sandbox, pool }))
    }

    fn one_writer(&self) -> Option<&'static str> {
        Some("SQLite has one writer per file")
    }
}

struct OutboxTables {
    sandbox: Sandbox,
    /// The application's pool.
    pool: SqlitePool,
}

#[async_trait]
impl OutboxSandbox<SqliteOutbox> for OutboxTables {
    async fn store(&self) -> Result<SqliteOutbox, BoxError> {
        Ok(store_at(with_long_busy_timeout(&self.sandbox), 4).outbox())
    }

    fn admin<'a>(&self, store: &'a SqliteOutbox) -> &'a dyn OutboxAdmin {
        store
    }

    async fn writer(&self, in_transaction: bool) -> Result<Box<dyn Writer<SqliteOutbox>>, BoxError> {
        if in_transaction {
            return Ok(Box::new(Open(self.pool.begin_with("BEGIN IMMEDIATE").await?)));
        }
        Ok(Box::new(Plain(with_long_busy_timeout(&self.sandbox).connect().await?)))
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
        Ok(sqlx::query_as(sql).fetch_all(&self.pool).await?.into_iter().map(event_row).collect())
    }
}
