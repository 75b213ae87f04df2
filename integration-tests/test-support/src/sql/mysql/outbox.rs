//! The outbox suite's fixture: the store suite's database, on connections in different time zones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::outbox::{OutboxFixture, OutboxSandbox, Row, Writer};
use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxAdmin;
use aftercommit_sql::{MySqlOutbox, MySqlOutboxOptions};
use async_trait::async_trait;
use sqlx::Row as _;
use sqlx::mysql::{MySqlPool, MySqlPoolOptions, MySqlRow};
use test_servers::services::mysql::Flavor;

use super::super::writer::{Open, Plain};
use super::{Sandbox, store_with};

/// Uses a shared server, with one database per test.
#[derive(Debug)]
pub struct Fixture(pub Flavor);

#[async_trait]
impl OutboxFixture<MySqlOutbox> for Fixture {
    async fn sandbox(&self, _test: &str) -> Result<Arc<dyn OutboxSandbox<MySqlOutbox>>, BoxError> {
        let sandbox = Sandbox::new(&self.0.url()?).await?;
        sandbox.store(1).await?.migrate().await?;
        let pool = MySqlPoolOptions::new().max_connections(60).connect_lazy_with(sandbox.server());
        Ok(Arc::new(OutboxTables { sandbox, pool, is_east: AtomicBool::new(false) }))
    }
}

struct OutboxTables {
    sandbox: Sandbox,
    /// The application's pool.
    pool: MySqlPool,
    is_east: AtomicBool,
}

#[async_trait]
impl OutboxSandbox<MySqlOutbox> for OutboxTables {
    async fn store(&self) -> Result<MySqlOutbox, BoxError> {
        let zone = if self.is_east.fetch_not(Ordering::Relaxed) {
            "SET time_zone = '+08:00'"
        } else {
            "SET time_zone = '-05:00'"
        };
        Ok(store_with(self.sandbox.server(), zone, MySqlOutboxOptions::default()).outbox())
    }

    fn admin<'a>(&self, store: &'a MySqlOutbox) -> &'a dyn OutboxAdmin {
        store
    }

    async fn writer(&self, in_transaction: bool) -> Result<Box<dyn Writer<MySqlOutbox>>, BoxError> {
        if in_transaction {
            return Ok(Box::new(Open(self.pool.begin().await?)));
        }
        Ok(Box::new(Plain(self.sandbox.observe().await?)))
    }

    async fn insert(&self, destination: &str, payload: &str, headers: &str) -> Result<(), BoxError> {
        let query = sqlx::query("INSERT INTO outbox_events (destination, payload, headers) VALUES (?, ?, ?)");
        Ok(query.bind(destination).bind(payload).bind(headers).execute(&self.pool).await.map(drop)?)
    }

    async fn pass(&self, time: Duration) -> Result<(), BoxError> {
        let earlier = ["next_attempt_at", "locked_until", "published_at"]
            .map(|column| format!("{column} = {column} - INTERVAL {} MICROSECOND", time.as_micros()));
        self.sandbox.execute(&format!("UPDATE {{s}}.outbox_events SET {}", earlier.join(", "))).await
    }

    async fn rows(&self) -> Result<Vec<Row>, BoxError> {
        let sql =
            "SELECT event_id, status, attempts, claims, last_error FROM outbox_events ORDER BY position";
        let read = |row: &MySqlRow| {
            Ok(Row {
                id: row.try_get_unchecked(0)?,
                status: row.try_get(1)?,
                attempts: row.try_get(2)?,
                claims: row.try_get(3)?,
                last_error: row.try_get(4)?,
            })
        };
        sqlx::query(sql).fetch_all(&self.pool).await?.iter().map(read).collect()
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        self.sandbox.tear_down().await
    }
}
