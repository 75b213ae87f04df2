//! The MySQL server, for the cells that run on it.
//!
//! The server has its default isolation level and binary log, and `innodb_flush_log_at_trx_commit` and `sync_binlog` must
//! be 1. Its tables share one file, and the performance schema is off. Both sides use TLS, which is sqlx's default where
//! the server offers it. Commits and redo log bytes come from the server's status counters, so they include those of any
//! other client.

use std::net::SocketAddr;
use std::str::FromStr as _;

use aftercommit_sql::MySqlInbox;
use futures_util::future::try_join_all;
use sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlPool, MySqlPoolOptions};
use sqlx::{AssertSqlSafe, Connection as _, Row as _, raw_sql};

use crate::error::{Error, Result};
use crate::target::variable;

pub(crate) const URL: &str = "AFTERCOMMIT_MYSQL_URL";

/// Where the server is.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) direct: MySqlConnectOptions,
    /// Through the proxy, if there is one.
    pub(crate) measured: MySqlConnectOptions,
}

impl Server {
    pub(crate) fn from_env() -> Result<Self> {
        let options = MySqlConnectOptions::from_str(&variable(URL)?);
        let direct = options.map_err(|_| Error::new(format!("{URL} is not a MySQL URL")))?;
        Ok(Self { measured: direct.clone(), direct })
    }

    pub(crate) fn behind(&self, proxy: SocketAddr) -> Self {
        Self {
            measured: self.direct.clone().host(&proxy.ip().to_string()).port(proxy.port()),
            ..self.clone()
        }
    }

    pub(crate) async fn connect(&self) -> Result<MySqlConnection> {
        MySqlConnection::connect_with(&self.direct).await.map_err(|error| {
            let (host, port) = (self.direct.get_host(), self.direct.get_port());
            Error::new(format!(
                "MySQL at {host}:{port}: {error}; start it with `cargo xtask services up mysql`"
            ))
        })
    }

    /// The pool of a measured side, connected before the clock starts.
    pub(crate) async fn pool(&self, database: &str, lanes: usize) -> Result<MySqlPool> {
        let lanes = u32::try_from(lanes)?;
        let options = MySqlPoolOptions::new().max_connections(lanes + 2);
        let pool = options.connect_with(self.measured.clone().database(database)).await?;
        drop(try_join_all((0..lanes).map(|_| pool.acquire())).await?);
        Ok(pool)
    }

    /// A migrated store in this database, with a pool of its own.
    pub(crate) async fn store(&self, database: &str, lanes: usize) -> Result<MySqlInbox> {
        let store = MySqlInbox::new(self.pool(database, lanes).await?);
        store.migrate().await?;
        Ok(store)
    }

    /// Describes the server for the report, and fails unless commits are durable.
    pub(crate) async fn setup(&self) -> Result<String> {
        let sql = "SELECT VERSION(), CAST(@@innodb_flush_log_at_trx_commit AS SIGNED), CAST(@@log_bin AS SIGNED), \
            CAST(@@sync_binlog AS SIGNED), CAST(@@innodb_buffer_pool_size >> 20 AS SIGNED)";
        let (version, flush, log_bin, sync_binlog, buffers): (String, i64, i64, i64, i64) =
            sqlx::query_as(sql).fetch_one(&mut self.connect().await?).await?;
        let binlog = if log_bin == 0 { "log_bin=0".to_owned() } else { format!("sync_binlog={sync_binlog}") };
        let durability = format!("innodb_flush_log_at_trx_commit={flush}; {binlog}");
        if flush != 1 || (log_bin != 0 && sync_binlog != 1) {
            return Err(Error::new(format!(
                "MySQL has {durability}; benchmarks require innodb_flush_log_at_trx_commit=1, and sync_binlog=1 with a binary log"
            )));
        }
        let cpus = std::thread::available_parallelism().map_or(0, usize::from);
        Ok(format!("MySQL {version}; {durability}; innodb_buffer_pool_size={buffers}MB; {cpus} CPUs"))
    }
}

/// The sum of some of the server's status counters. `names` is a list of SQL strings.
pub(crate) async fn status(database: &mut MySqlConnection, names: &str) -> Result<i64> {
    let sql = AssertSqlSafe(format!("SHOW GLOBAL STATUS WHERE Variable_name IN ({names})"));
    let rows = raw_sql(sql).fetch_all(database).await?;
    rows.iter().map(|row| Ok(row.try_get::<&str, _>(1)?.parse::<i64>()?)).sum()
}
