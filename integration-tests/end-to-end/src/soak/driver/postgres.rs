//! A private PostgreSQL, and the proxy through which the processes reach it.

use std::net::Ipv4Addr;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};
use test_servers::services::postgres::Node;
use tokio::time::timeout;

use crate::database::Database;
use crate::node::{self, Private};

pub(crate) struct Postgres {
    pub(crate) node: Private<Node>,
    pub(crate) proxy: Proxy,
}

impl Postgres {
    pub(crate) async fn start() -> Self {
        let node = node::postgres("").await;
        Self { proxy: Proxy::start((Ipv4Addr::LOCALHOST, node.port()).into()).expect("a free port"), node }
    }

    /// Creates a schema. The result bypasses the proxy, for assertions.
    pub(crate) async fn schema(&self, name: &str) -> Database {
        Database::create(&self.node.url(), name).await
    }

    pub(crate) fn proxied_url(&self, db: &Database) -> String {
        db.with(|server| server.port(self.proxy.addr().port())).url()
    }
}

/// Runs `SELECT count(*) FROM rows`; `None` while PostgreSQL is unavailable.
pub(crate) async fn count(db: &Database, rows: &str) -> Option<usize> {
    let query = async {
        let mut conn = PgConnection::connect_with(&db.observer()).await?;
        sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {rows}"))).fetch_one(&mut conn).await
    };
    let count: i64 = timeout(Duration::from_secs(10), query).await.ok()?.ok()?;
    count.try_into().ok()
}

pub(crate) async fn assert_no_idle_transaction_or_deadlock(db: &Database) {
    db.assert_no_idle_transaction().await;
    let deadlocks = "SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()";
    assert_eq!(db.number(deadlocks).await, 0, "deadlocks since the last crash");
}
