//! The servers that faults are injected into, and their proxies.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use async_trait::async_trait;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{AssertSqlSafe, Connection, FromRow};
use tokio::time::timeout;
use xtask::services::postgres;

use crate::database::Database;
use crate::node::Private;

/// A private broker.
#[async_trait]
pub(super) trait Server: Send + Sync {
    /// The proxies through which processes reach the broker.
    fn proxies(&self) -> Vec<&Proxy>;

    async fn stop(&self);

    async fn kill(&self);

    async fn start_again(&self);

    /// Unloads the topic. Needed only for [`Fault::Unload`](super::chaos::Fault::Unload).
    async fn unload(&self) {}

    /// Adds a partition to the topic. Needed only for [`Fault::Partition`](super::chaos::Fault::Partition).
    async fn add_partition(&self) {}
}

pub(super) struct Servers {
    pub(super) broker: Arc<dyn Server>,
    pub(super) postgres: Private<postgres::Node>,
    pub(super) postgres_proxy: Proxy,
}

impl Servers {
    pub(super) fn new(broker: Arc<dyn Server>, postgres: Private<postgres::Node>) -> Self {
        let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, postgres.port()));
        let postgres_proxy = Proxy::start(upstream).expect("a free port");
        Self { broker, postgres, postgres_proxy }
    }

    /// The database through the proxy.
    pub(super) fn proxied(&self, db: &Database) -> Database {
        let port = self.postgres_proxy.addr().port();
        db.with(|server| server.port(port))
    }
}

/// Queries one row; `None` while PostgreSQL is unavailable.
pub(super) async fn query_one<T>(db: &Database, sql: &str) -> Option<T>
where
    T: for<'r> FromRow<'r, PgRow> + Send + Unpin,
{
    let query = async {
        let mut conn = PgConnection::connect_with(&db.observer()).await?;
        sqlx::query_as(AssertSqlSafe(sql.to_owned())).fetch_one(&mut conn).await
    };
    timeout(Duration::from_secs(10), query).await.ok()?.ok()
}
