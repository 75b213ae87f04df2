//! The store suite's fixture for MySQL and MariaDB.

pub mod outbox;

use std::net::ToSocketAddrs as _;
use std::str::FromStr as _;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use aftercommit_conformance::driver::proxy::{Direction, Pattern};
use aftercommit_conformance::driver::store::{Ability, Act, Attempts, Lost, StoreFixture, StoreSandbox};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::BoxError;
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};
use async_trait::async_trait;
use sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlPoolOptions, MySqlSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _, Row as _};
use test_servers::services::mysql::Flavor;

/// Uses a shared server, with one database per test.
#[derive(Debug)]
pub struct Fixture {
    /// Which server to use.
    pub flavor: Flavor,
    /// Whether stores use plain transactions instead of XA.
    pub is_plain: bool,
}

#[async_trait]
impl StoreFixture<MySqlInbox> for Fixture {
    async fn sandbox(&self, _test: &str) -> Result<Arc<dyn StoreSandbox<MySqlInbox>>, BoxError> {
        Ok(Arc::new(Sandbox { is_plain: self.is_plain, ..Sandbox::new(&self.flavor.url()?).await? }))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        const REFUSED: &str = "the server refuses to end an XA transaction, which continues";
        let mut absent = vec![
            (Ability::FailedTransactions, "a failed statement undoes only itself"),
            (Ability::EndInStatement, "only a conflict with another transaction ends one"),
            (Ability::GuardedCommit, if self.is_plain { "the server has no commit hook" } else { REFUSED }),
            (Ability::DeferredConstraints, "MySQL has none"),
            (Ability::UnsafeTransactions, "durability is a setting of the whole server"),
        ];
        absent.extend((!self.is_plain).then_some((Ability::EndByHandler, REFUSED)));
        absent
    }
}

/// The database of one test.
#[derive(Debug)]
pub struct Sandbox {
    /// The sandbox's database identifies the connections of its stores on the server.
    server: MySqlConnectOptions,
    /// For the fixture's own queries, in another database.
    observer: MySqlConnectOptions,
    schema: String,
    is_plain: bool,
    proxies: Mutex<Vec<Proxy>>,
}

impl Sandbox {
    /// Creates the database.
    pub async fn new(url: &str) -> Result<Self, BoxError> {
        let (schema, observer) =
            (super::name(), MySqlConnectOptions::from_str(url)?.ssl_mode(MySqlSslMode::Disabled));
        let sandbox = Self {
            server: observer.clone().database(&schema),
            observer,
            schema,
            is_plain: false,
            proxies: Mutex::default(),
        };
        let tables = "DROP DATABASE IF EXISTS {s}; CREATE DATABASE {s} CHARACTER SET utf8mb4; \
            CREATE TABLE {s}.parents (id integer PRIMARY KEY); CREATE TABLE {s}.effects (value text NOT NULL)";
        sandbox.execute(tables).await?;
        Ok(sandbox)
    }

    /// The database's name.
    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// The connection options of the stores under test.
    pub fn server(&self) -> MySqlConnectOptions {
        self.server.clone()
    }

    fn options(&self) -> MySqlInboxOptions {
        MySqlInboxOptions::default().plain_transactions(self.is_plain)
    }

    fn sql(&self, sql: &str) -> AssertSqlSafe<String> {
        AssertSqlSafe(sql.replace("{s}", &self.schema))
    }

    /// A separate connection that is not counted as the sandbox's.
    pub async fn observe(&self) -> Result<MySqlConnection, BoxError> {
        let connected = self.observer.connect().await;
        connected.map_err(|error| format!("MySQL is unavailable ({error}): cargo xtask services up").into())
    }

    /// The ids of the stores' connections.
    async fn connections(&self, conn: &mut MySqlConnection) -> Result<Vec<i64>, sqlx::Error> {
        let sql = self.sql("SELECT CAST(id AS SIGNED) FROM information_schema.processlist WHERE db = '{s}'");
        sqlx::query_scalar(sql).fetch_all(conn).await
    }

    /// Runs SQL on a separate connection; `{s}` is the database.
    pub async fn execute(&self, sql: &str) -> Result<(), BoxError> {
        let mut conn = self.observe().await?;
        sqlx::raw_sql(self.sql(sql)).execute(&mut conn).await?;
        Ok(conn.close().await?)
    }
}

/// A store on a pool whose connections first run `setup`, as an application's may.
pub fn store_with(
    server: MySqlConnectOptions,
    setup: &'static str,
    options: MySqlInboxOptions,
) -> MySqlInbox {
    let pool = MySqlPoolOptions::new().max_connections(6).acquire_timeout(super::ACQUIRE_TIMEOUT);
    let pool = pool.after_connect(move |conn, _| {
        Box::pin(async move { sqlx::Executor::execute(conn, setup).await.map(drop) })
    });
    MySqlInbox::with_options(pool.connect_lazy_with(server), options)
}

#[async_trait]
impl StoreSandbox<MySqlInbox> for Sandbox {
    async fn store(&self, connections: u32) -> Result<MySqlInbox, BoxError> {
        let pool = MySqlPoolOptions::new()
            .max_connections(connections)
            .acquire_timeout(super::acquire_timeout(connections));
        Ok(MySqlInbox::with_options(pool.connect_lazy_with(self.server()), self.options()))
    }

    async fn migrate(&self, store: &MySqlInbox) -> Result<(), BoxError> {
        Ok(store.migrate().await?)
    }

    async fn act(&self, db: &mut MySqlConnection, act: Act<'_>) -> Result<(), BoxError> {
        const INSERT: &str = "INSERT INTO effects (value) VALUES (?)";
        let query = match act {
            Act::Effect(value) => sqlx::query(INSERT).bind(value),
            Act::Nested(value) | Act::NestedUndone(value) => {
                let mut nested = db.begin().await?;
                sqlx::query(INSERT).bind(value).execute(&mut *nested).await?;
                return super::end(nested, act == Act::Nested(value)).await;
            }
            Act::DeleteClaim { consumer, id } => {
                sqlx::query("DELETE FROM inbox_messages WHERE consumer_name = ? AND message_id = ?")
                    .bind(consumer)
                    .bind(id)
            }
            plain => return Ok(sqlx::raw_sql(statement(plain)?).execute(db).await.map(drop)?),
        };
        Ok(query.execute(db).await.map(drop)?)
    }

    async fn effects(&self) -> Result<Vec<String>, BoxError> {
        let sql = self.sql("SELECT value FROM {s}.effects ORDER BY CAST(value AS BINARY)");
        Ok(sqlx::query_scalar(sql).fetch_all(&mut self.observe().await?).await?)
    }

    async fn claims(&self) -> Result<Vec<(String, String)>, BoxError> {
        let sql = self.sql("SELECT consumer_name, message_id FROM {s}.inbox_messages ORDER BY 1, 2");
        let rows = sqlx::query(sql).fetch_all(&mut self.observe().await?).await?;
        rows.iter().map(|row| Ok((row.try_get_unchecked(0)?, row.try_get_unchecked(1)?))).collect()
    }

    async fn attempts(&self) -> Result<Vec<Attempts>, BoxError> {
        let sql = self.sql("SELECT consumer_name, message_id, failures, starts, last_error FROM {s}.inbox_attempts ORDER BY 1, 2");
        let rows = sqlx::query(sql).fetch_all(&mut self.observe().await?).await?;
        rows.iter()
            .map(|row| {
                Ok(Attempts {
                    consumer: row.try_get_unchecked(0)?,
                    id: row.try_get_unchecked(1)?,
                    failures: row.try_get::<i32, _>(2)?.try_into()?,
                    starts: row.try_get::<i32, _>(3)?.try_into()?,
                    last_error: row.try_get(4)?,
                })
            })
            .collect()
    }

    /// It reads InnoDB's status, because `innodb_trx` is a cache that frequent reads keep from being refreshed.
    async fn open_transactions(&self) -> Result<usize, BoxError> {
        let mut conn = self.observe().await?;
        let status: String =
            sqlx::raw_sql("SHOW ENGINE INNODB STATUS").fetch_one(&mut conn).await?.try_get_unchecked(2)?;
        let active = status
            .split("---TRANSACTION ")
            .skip(1)
            .filter(|it| it.lines().next().is_some_and(|line| line.contains("ACTIVE")));
        let ids = self.connections(&mut conn).await?;
        Ok(active.filter(|it| ids.iter().any(|id| it.contains(&format!(" thread id {id},")))).count())
    }

    async fn unsafe_stores(&self) -> Result<Vec<(&'static str, MySqlInbox)>, BoxError> {
        let store = store_with(self.server(), "DO 0", self.options().table_prefix("u_")?);
        store.migrate().await?;
        self.execute("ALTER TABLE {s}.u_inbox_messages ENGINE = MyISAM").await?;
        Ok(vec![("u_inbox_messages` uses MyISAM", store)])
    }

    async fn pretend_newer(&self) -> Result<(), BoxError> {
        self.execute("INSERT INTO {s}.inbox_schema_versions (version, name) VALUES (1000, 'later')").await
    }

    async fn kill(&self) -> Result<(), BoxError> {
        let mut conn = self.observe().await?;
        loop {
            let ids = self.connections(&mut conn).await?;
            if ids.is_empty() {
                return Ok(());
            }
            for id in ids {
                match sqlx::raw_sql(AssertSqlSafe(format!("KILL {id}"))).execute(&mut conn).await {
                    // It has ended meanwhile.
                    Err(error) if number(&error) == Some(1094) => {}
                    killed => killed.map(drop)?,
                }
            }
        }
    }

    async fn losing(&self, lost: Lost) -> Result<MySqlInbox, BoxError> {
        // The response is the header of an OK packet, with its position in the query: XA COMMIT follows XA END.
        let (request, response): (&[u8], &[u8]) = if self.is_plain {
            (b"\x03COMMIT AND NO CHAIN", &[7, 0, 0, 1, 0])
        } else {
            (b"XA COMMIT", &[7, 0, 0, 2, 0])
        };
        let mut upstream = (self.server.get_host(), self.server.get_port()).to_socket_addrs()?;
        let proxy = Proxy::start(upstream.next().ok_or("the server's name has no address")?)?;
        let _trigger = match lost {
            Lost::Request => proxy.cut_before(Direction::ToServer, Pattern::bytes(request.to_vec())),
            Lost::Answer => {
                let find =
                    |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).position(|window| window == part);
                let is_sent = Arc::new(AtomicBool::new(false));
                let was_sent = Arc::clone(&is_sent);
                let watch = move |seen: &[u8]| {
                    is_sent.fetch_or(find(seen, request).is_some(), SeqCst);
                    None
                };
                let _never = proxy.cut_before(Direction::ToServer, Pattern::predicate(request.len(), watch));
                let answer = move |seen: &[u8]| {
                    find(seen, response).filter(|_| was_sent.load(SeqCst)).map(|at| at..at)
                };
                proxy.cut_before(Direction::ToClient, Pattern::predicate(0, answer))
            }
        };
        let proxied = self.server().host("127.0.0.1").port(proxy.addr().port());
        if let Ok(mut proxies) = self.proxies.lock() {
            proxies.push(proxy);
        }
        Ok(store_with(proxied, "DO 0", self.options()))
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        self.kill().await?;
        self.execute("DROP DATABASE {s}").await
    }
}

/// The server's error number.
pub fn number(error: &sqlx::Error) -> Option<u16> {
    Some(error.as_database_error()?.try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>()?.number())
}

fn statement(act: Act<'_>) -> Result<&'static str, BoxError> {
    Ok(match act {
        Act::Fail => "INSERT INTO parents VALUES (-1), (-1)",
        Act::Misleading => {
            "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'Deadlock found; lock wait timeout; the server has gone away'"
        }
        Act::ForeignConflict => "SIGNAL SQLSTATE '40001' SET MESSAGE_TEXT = 'Возникла тупиковая ситуация'",
        Act::Rollback => "ROLLBACK",
        Act::Commit => "COMMIT",
        Act::CommitAndBegin => "COMMIT; BEGIN",
        other => return Err(format!("this fixture does not support {other:?}").into()),
    })
}
