//! The store suite's fixture for PostgreSQL.

pub mod outbox;

use std::net::ToSocketAddrs;
use std::str::FromStr;
use std::sync::{Arc, Mutex};

use aftercommit_conformance::driver::proxy::{Direction, Pattern};
use aftercommit_conformance::driver::store::{Ability, Act, Attempts, Lost, StoreFixture, StoreSandbox};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::BoxError;
use aftercommit_sql::driver::PgSession;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use async_trait::async_trait;
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection};

/// Uses the shared server, with one schema per test.
#[derive(Debug)]
pub struct Fixture;

#[async_trait]
impl StoreFixture<PgInbox> for Fixture {
    async fn sandbox(&self, _test: &str) -> Result<Arc<dyn StoreSandbox<PgInbox>>, BoxError> {
        let url = test_servers::services::postgres::url()?;
        Ok(Arc::new(Sandbox::new(&url).await?))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        vec![
            (Ability::EndInStatement, "a failed statement fails the transaction and does not end it"),
            (Ability::GuardedCommit, "the server has no commit hook"),
        ]
    }
}

/// Like [`Fixture`], with SERIALIZABLE as the default isolation level.
#[derive(Debug)]
pub struct Serializable;

#[async_trait]
impl StoreFixture<PgInbox> for Serializable {
    async fn sandbox(&self, _test: &str) -> Result<Arc<dyn StoreSandbox<PgInbox>>, BoxError> {
        Ok(Arc::new(Sandbox::new(&test_servers::services::postgres::url()?).await?.serializable()))
    }
}

/// The schema of one test.
#[derive(Debug)]
pub struct Sandbox {
    server: PgConnectOptions,
    /// For the fixture's own queries. They do not follow the store's isolation level: at SERIALIZABLE, PostgreSQL can
    /// abort even a single SELECT.
    observer: PgConnectOptions,
    schema: String,
    proxies: Mutex<Vec<Proxy>>,
}

impl Sandbox {
    /// Creates the schema.
    pub async fn new(url: &str) -> Result<Self, BoxError> {
        let schema = super::name();
        // The application name identifies the sandbox's connections on the server.
        let server = PgConnectOptions::from_str(url)?.application_name(&schema);
        let observer = server.clone().application_name("observer");
        let sandbox = Self { server, observer, schema, proxies: Mutex::default() };
        let tables = "CREATE SCHEMA {s}; CREATE TABLE {s}.parents (id integer PRIMARY KEY); \
            CREATE TABLE {s}.effects (value text NOT NULL, \
            parent integer REFERENCES {s}.parents DEFERRABLE INITIALLY DEFERRED)";
        sandbox.execute(tables).await?;
        Ok(sandbox)
    }

    /// Makes SERIALIZABLE the default isolation level of the stores under test.
    #[must_use]
    pub fn serializable(mut self) -> Self {
        self.server = self.server().options([("default_transaction_isolation", "serializable")]);
        self
    }

    /// Store options that select the sandbox's schema.
    pub fn options(&self) -> PgInboxOptions {
        PgInboxOptions::default().schema(self.schema.as_str()).unwrap_or_default()
    }

    /// The schema's name.
    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// The connection options of the stores under test.
    pub fn server(&self) -> PgConnectOptions {
        self.server.clone()
    }

    fn sql(&self, sql: &str) -> AssertSqlSafe<String> {
        AssertSqlSafe(sql.replace("{s}", &self.schema))
    }

    /// A separate connection that is not counted as the sandbox's.
    pub async fn observe(&self) -> Result<PgConnection, BoxError> {
        let connected = self.observer.connect().await;
        connected
            .map_err(|error| format!("PostgreSQL is unavailable ({error}): cargo xtask services up").into())
    }

    /// Runs SQL on a separate connection; `{s}` is the schema.
    pub async fn execute(&self, sql: &str) -> Result<(), BoxError> {
        let mut conn = self.observe().await?;
        sqlx::raw_sql(self.sql(sql)).execute(&mut conn).await?;
        Ok(conn.close().await?)
    }

    /// A store on the sandbox's schema, with a pool of its own.
    pub fn store_at(&self, server: PgConnectOptions, connections: u32, options: PgInboxOptions) -> PgInbox {
        let pool = PgPoolOptions::new().max_connections(connections).acquire_timeout(super::ACQUIRE_TIMEOUT);
        PgInbox::with_options(pool.connect_lazy_with(server), options)
    }
}

#[async_trait]
impl StoreSandbox<PgInbox> for Sandbox {
    async fn store(&self, connections: u32) -> Result<PgInbox, BoxError> {
        let pool = PgPoolOptions::new().max_connections(connections);
        let pool = pool.acquire_timeout(super::acquire_timeout(connections));
        Ok(PgInbox::with_options(pool.connect_lazy_with(self.server()), self.options()))
    }

    async fn migrate(&self, store: &PgInbox) -> Result<(), BoxError> {
        Ok(store.migrate().await?)
    }

    async fn act(&self, db: &mut PgConnection, act: Act<'_>) -> Result<(), BoxError> {
        let insert = self.sql("INSERT INTO {s}.effects (value) VALUES ($1)");
        match act {
            Act::Effect(value) => {
                sqlx::query(insert).bind(value).execute(db).await?;
            }
            Act::Nested(value) | Act::NestedUndone(value) => {
                let mut nested = db.begin().await?;
                sqlx::query(insert).bind(value).execute(&mut *nested).await?;
                super::end(nested, act == Act::Nested(value)).await?;
            }
            Act::DeleteClaim { consumer, id } => {
                let sql =
                    self.sql("DELETE FROM {s}.inbox_messages WHERE consumer_name = $1 AND message_id = $2");
                sqlx::query(sql).bind(consumer).bind(id).execute(db).await?;
            }
            Act::CommitAndBegin => {
                let committed = sqlx::raw_sql("COMMIT").execute(&mut *db).await;
                sqlx::raw_sql("BEGIN").execute(db).await?;
                committed?;
            }
            plain => {
                sqlx::raw_sql(self.sql(statement(plain)?)).execute(db).await?;
            }
        }
        Ok(())
    }

    async fn effects(&self) -> Result<Vec<String>, BoxError> {
        let sql = self.sql("SELECT value FROM {s}.effects ORDER BY value COLLATE \"C\"");
        Ok(sqlx::query_scalar(sql).fetch_all(&mut self.observe().await?).await?)
    }

    async fn claims(&self) -> Result<Vec<(String, String)>, BoxError> {
        let sql = self.sql("SELECT consumer_name, message_id FROM {s}.inbox_messages ORDER BY 1, 2");
        Ok(sqlx::query_as(sql).fetch_all(&mut self.observe().await?).await?)
    }

    async fn attempts(&self) -> Result<Vec<Attempts>, BoxError> {
        let sql = self.sql(
            "SELECT consumer_name, message_id, failures, starts, last_error FROM {s}.inbox_attempts ORDER BY 1, 2",
        );
        let rows = sqlx::query_as(sql).fetch_all(&mut self.observe().await?).await?;
        rows.into_iter().map(super::attempts_row).collect()
    }

    async fn open_transactions(&self) -> Result<usize, BoxError> {
        let sql =
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = $1 AND xact_start IS NOT NULL";
        let open: i64 =
            sqlx::query_scalar(sql).bind(&self.schema).fetch_one(&mut self.observe().await?).await?;
        Ok(open.try_into()?)
    }

    async fn unsafe_stores(&self) -> Result<Vec<(&'static str, PgInbox)>, BoxError> {
        let asynchronous = self.server().options([("synchronous_commit", "off")]);
        let asynchronous = self.store_at(asynchronous, 3, self.options());
        let unlogged = self.store_at(self.server(), 3, self.options().table_prefix("u_")?);
        unlogged.migrate().await?;
        self.execute("ALTER TABLE {s}.u_inbox_messages SET UNLOGGED").await?;
        Ok(vec![("synchronous_commit = off", asynchronous), ("u_inbox_messages is unlogged", unlogged)])
    }

    async fn pretend_newer(&self) -> Result<(), BoxError> {
        self.execute("INSERT INTO {s}.inbox_schema_versions (version, name) VALUES (1000, 'later')").await
    }

    async fn kill(&self) -> Result<(), BoxError> {
        let sql = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = $1";
        sqlx::query(sql).bind(&self.schema).execute(&mut self.observe().await?).await?;
        Ok(())
    }

    async fn losing(&self, lost: Lost) -> Result<PgInbox, BoxError> {
        let mut upstream = (self.server.get_host(), self.server.get_port()).to_socket_addrs()?;
        let proxy = Proxy::start(upstream.next().ok_or("the server's name has no address")?)?;
        let _trigger = match lost {
            Lost::Request => proxy.cut_before(Direction::ToServer, Pattern::bytes(*b"COMMIT\0")),
            Lost::Answer => proxy.cut_before(Direction::ToClient, Pattern::bytes(*b"C\0\0\0\x0bCOMMIT\0")),
        };
        let proxied = self.server().host("127.0.0.1").port(proxy.addr().port());
        if let Ok(mut proxies) = self.proxies.lock() {
            proxies.push(proxy);
        }
        Ok(self.store_at(proxied, 3, self.options()))
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        self.kill().await?;
        self.execute("DROP SCHEMA {s} CASCADE").await
    }
}

fn statement(act: Act<'_>) -> Result<&'static str, BoxError> {
    Ok(match act {
        Act::Fail => "SELECT 1 / 0",
        Act::Misleading => {
            "DO $$ BEGIN RAISE EXCEPTION 'deadlock detected: could not serialize, connection timed out'; END $$"
        }
        Act::ForeignConflict => {
            "DO $$ BEGIN RAISE EXCEPTION 'не удалось сериализовать доступ' USING ERRCODE = '40001'; END $$"
        }
        Act::Rollback => "ROLLBACK",
        Act::Commit => "COMMIT",
        Act::RefuseAtCommit => "INSERT INTO {s}.effects (value, parent) VALUES ('orphan', 42)",
        Act::UnsafeCommit => "SET LOCAL synchronous_commit = off",
        other => return Err(format!("this fixture does not support {other:?}").into()),
    })
}

/// A session inside a transaction that claimed one id of `billing`.
pub async fn claimed(store: &PgInbox, id: &str) -> Result<PgSession, BoxError> {
    use aftercommit_core::{ConsumerName, MessageId};
    use aftercommit_inbox::InboxStore;
    use aftercommit_inbox::driver::Session;
    let mut session = store.open().await?;
    session.begin().await?;
    let claimed = session.claim(&ConsumerName::new("billing")?, &[&MessageId::new(id)?]).await?;
    if claimed == [true] { Ok(session) } else { Err(format!("{id} is a duplicate").into()) }
}
