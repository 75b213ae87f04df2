//! The outbox suite's fixture: the store suite's schema, on connections in different time zones.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::outbox::{OutboxFixture, OutboxSandbox, Row, Writer};
use aftercommit_core::BoxError;
use aftercommit_outbox::OutboxAdmin;
use aftercommit_sql::PgOutbox;
use async_trait::async_trait;
use sqlx::postgres::{PgPool, PgPoolOptions};

use super::super::event_row;
use super::super::writer::{Open, Plain};
use super::Sandbox;

/// Uses the shared server, with one schema per test.
#[derive(Debug)]
pub struct Fixture;

#[async_trait]
impl OutboxFixture<PgOutbox> for Fixture {
    async fn sandbox(&self, _test: &str) -> Result<Arc<dyn OutboxSandbox<PgOutbox>>, BoxError> {
        let sandbox = Sandbox::new(&test_servers::services::postgres::url()?).await?;
        sandbox.store_at(sandbox.server(), 1, sandbox.options()).migrate().await?;
        let pool = PgPoolOptions::new().max_connections(60).connect_lazy_with(sandbox.server());
        Ok(Arc::new(OutboxTables { sandbox, pool, zone: AtomicUsize::new(0) }))
    }
}

struct OutboxTables {
    sandbox: Sandbox,
    /// The application's pool.
    pool: PgPool,
    zone: AtomicUsize,
}

const ZONES: [&str; 2] = ["Asia/Shanghai", "America/New_York"];

#[async_trait]
impl OutboxSandbox<PgOutbox> for OutboxTables {
    async fn store(&self) -> Result<PgOutbox, BoxError> {
        let zone = ZONES[self.zone.fetch_add(1, Ordering::Relaxed) % ZONES.len()];
        let server = self.sandbox.server().options([("TimeZone", zone)]);
        Ok(self.sandbox.store_at(server, 6, self.sandbox.options()).outbox())
    }

    fn admin<'a>(&self, store: &'a PgOutbox) -> &'a dyn OutboxAdmin {
        store
    }

    async fn writer(&self, in_transaction: bool) -> Result<Box<dyn Writer<PgOutbox>>, BoxError> {
        if in_transaction {
            return Ok(Box::new(Open(self.pool.begin().await?)));
        }
        Ok(Box::new(Plain(self.sandbox.observe().await?)))
    }

    async fn insert(&self, destination: &str, payload: &str, headers: &str) -> Result<(), BoxError> {
        let sql = format!(
            "INSERT INTO {{s}}.outbox_events (destination, payload, headers) VALUES ('{destination}', '{payload}', '{headers}')"
        );
        self.sandbox.execute(&sql).await
    }

    async fn pass(&self, time: Duration) -> Result<(), BoxError> {
        let sql = self.sandbox.sql(
            "UPDATE {s}.outbox_events SET next_attempt_at = next_attempt_at - make_interval(secs => $1), \
             locked_until = locked_until - make_interval(secs => $1), \
             published_at = published_at - make_interval(secs => $1)",
        );
        sqlx::query(sql).bind(time.as_secs_f64()).execute(&self.pool).await?;
        Ok(())
    }

    async fn rows(&self) -> Result<Vec<Row>, BoxError> {
        let sql = self.sandbox.sql(
            "SELECT event_id, status, attempts::bigint, claims::bigint, last_error \
             FROM {s}.outbox_events ORDER BY position",
        );
        Ok(sqlx::query_as(sql).fetch_all(&self.pool).await?.into_iter().map(event_row).collect())
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        use aftercommit_conformance::driver::store::StoreSandbox as _;
        self.sandbox.tear_down().await
    }
}
