//! A test's own schema, with an inbox and an effects table. Assertions use separate connections.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::Failure;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgPool, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor};

use crate::unique_suffix;
use crate::until::{TIMEOUT, until, until_eq};

/// The effects table has no unique key, which would hide duplicate effects.
const EFFECTS: &str = "CREATE TABLE effects (message_id text COLLATE \"C\" NOT NULL, note text, \
    at timestamptz NOT NULL DEFAULT clock_timestamp())";

/// The pools' acquire timeout. A busy server is slow to open connections.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a [short-wait pool](Database::short_wait_pool) waits for one.
pub const SHORT_WAIT: Duration = Duration::from_secs(3);

/// One test's schema on a PostgreSQL server. Its name is also the application name and the search path of all sessions.
#[derive(Clone, Debug)]
pub struct Database {
    server: PgConnectOptions,
    schema: String,
}

impl Database {
    /// Creates the schema, the inbox and the effects table.
    pub async fn create(url: &str, name: &str) -> Self {
        let schema = format!("{name}_{}", unique_suffix());
        let database = Self::existing(url, schema);
        let mut conn = PgConnection::connect_with(&database.server).await.unwrap_or_else(|error| {
            panic!("PostgreSQL at {url}: {error}\nThe tests need it: start it with `cargo xtask services up postgres`")
        });
        let sql = format!("CREATE SCHEMA {}", database.schema);
        conn.execute(AssertSqlSafe(sql)).await.expect("a new schema");
        conn.execute(EFFECTS).await.expect("the effects table");
        let inbox = PgInbox::with_options(database.pool(1), database.options());
        inbox.migrate().await.expect("the inbox's tables");
        inbox.pool().close().await;
        database
    }

    /// A schema that another process has created.
    pub fn existing(url: &str, schema: impl Into<String>) -> Self {
        let schema = schema.into();
        let server = PgConnectOptions::from_str(url).expect("a PostgreSQL URL");
        let server = server.application_name(&schema).options([("search_path", &schema)]);
        Self { server, schema }
    }

    /// The schema's name.
    #[must_use]
    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// The server's URL, for [`existing`](Self::existing) in another process.
    #[must_use]
    pub fn url(&self) -> String {
        self.server.to_url_lossy().to_string()
    }

    /// The same database behind another port, such as a proxy's, or with other settings.
    #[must_use]
    pub fn with(&self, change: impl FnOnce(PgConnectOptions) -> PgConnectOptions) -> Self {
        Self { server: change(self.server.clone()), schema: self.schema.clone() }
    }

    /// A pool of this size. Connections are opened when they are needed.
    #[must_use]
    pub fn pool(&self, size: u32) -> PgPool {
        self.pool_with_timeout(size, ACQUIRE_TIMEOUT)
    }

    /// A pool with a short acquire timeout.
    #[must_use]
    pub fn short_wait_pool(&self, size: u32) -> PgPool {
        self.pool_with_timeout(size, SHORT_WAIT)
    }

    fn pool_with_timeout(&self, size: u32, wait: Duration) -> PgPool {
        let options = PgPoolOptions::new().max_connections(size).acquire_timeout(wait);
        options.connect_lazy_with(self.server.clone())
    }

    /// Options for an inbox in this schema, with timeouts long enough that waiting for a slow commit is not a conflict.
    #[must_use]
    pub fn options(&self) -> PgInboxOptions {
        let options = PgInboxOptions::default().schema(&*self.schema).expect("a valid name");
        let options =
            options.lock_timeout(TIMEOUT / 2).and_then(|options| options.statement_timeout(TIMEOUT));
        options.expect("valid timeouts")
    }

    /// An inbox on a pool of its own, of six connections.
    #[must_use]
    pub fn inbox(&self) -> PgInbox {
        PgInbox::with_options(self.pool(6), self.options())
    }

    /// Connection options for the test's own queries, with a different application name from the consumer's.
    #[must_use]
    pub fn observer(&self) -> PgConnectOptions {
        self.server.clone().application_name("observer")
    }

    /// A connection for the test's own queries.
    pub async fn connect(&self) -> PgConnection {
        let observer = self.observer();
        until("an observer connection", TIMEOUT, || async {
            PgConnection::connect_with(&observer).await.map_err(|error| error.to_string())
        })
        .await
    }

    /// Runs statements.
    pub async fn run(&self, sql: &str) {
        let mut conn = self.connect().await;
        conn.execute(AssertSqlSafe(sql.to_owned())).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    /// Drops the schema.
    pub async fn drop_schema(&self) {
        self.run(&format!("DROP SCHEMA {} CASCADE", self.schema)).await;
    }

    /// Queries one number.
    pub async fn number(&self, sql: &str) -> i64 {
        let mut conn = self.connect().await;
        let query = sqlx::query_scalar(AssertSqlSafe(sql.to_owned()));
        query.fetch_one(&mut conn).await.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Waits until exactly one of this schema's sessions waits for a lock.
    pub async fn until_blocked(&self, what: &str) {
        let waiting = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{}' AND wait_event_type = 'Lock'",
            self.schema
        );
        until_eq(what, TIMEOUT, || self.number(&waiting), 1).await;
    }

    /// The number of effects of each message.
    pub async fn effects(&self) -> BTreeMap<String, i64> {
        let mut conn = self.connect().await;
        let sql = "SELECT message_id, count(*) FROM effects GROUP BY message_id";
        let rows: Vec<(String, i64)> = sqlx::query_as(sql).fetch_all(&mut conn).await.expect("effects");
        rows.into_iter().collect()
    }

    /// The note stored with a message's effect.
    pub async fn note(&self, id: &str) -> String {
        let mut conn = self.connect().await;
        let sql = "SELECT coalesce(note, '') FROM effects WHERE message_id = $1 LIMIT 1";
        sqlx::query_scalar(sql).bind(id).fetch_one(&mut conn).await.expect("an effect")
    }

    /// The notes and times of these messages' effects.
    pub async fn positions<const N: usize>(&self, ids: [String; N]) -> String {
        let mut conn = self.connect().await;
        let sql = "SELECT message_id || ' from ' || coalesce(note, '') || ' at ' || at FROM effects \
            WHERE message_id = ANY ($1) ORDER BY at";
        let rows: Vec<String> =
            sqlx::query_scalar(sql).bind(ids.to_vec()).fetch_all(&mut conn).await.expect("effects");
        rows.join(", ")
    }

    /// Waits until exactly these messages have one effect and an inbox record each. Panics as soon as one has two
    /// effects.
    pub async fn expect_one_effect_each(&self, ids: &[String], limit: Duration) {
        let wanted: BTreeMap<String, i64> = ids.iter().map(|id| (id.clone(), 1)).collect();
        until("one effect each", limit, || async {
            let found = self.effects().await;
            let twice: Vec<_> = found.iter().filter(|(_, count)| **count != 1).collect();
            assert!(twice.is_empty(), "more than one effect: {twice:?}");
            let unexpected: Vec<_> = found.keys().filter(|id| !wanted.contains_key(*id)).collect();
            assert!(unexpected.is_empty(), "effects of unpublished messages: {unexpected:?}");
            let missing: Vec<_> = wanted.keys().filter(|id| !found.contains_key(*id)).take(5).collect();
            if missing.is_empty() {
                Ok(())
            } else {
                Err(format!("found {} of {}, missing {missing:?} …", found.len(), wanted.len()))
            }
        })
        .await;
        assert_eq!(
            self.number("SELECT count(*) FROM inbox_messages").await,
            self.number("SELECT count(*) FROM effects").await
        );
    }

    /// Asserts that no failed attempt was recorded.
    pub async fn assert_no_failed_attempts(&self) {
        let mut conn = self.connect().await;
        let sql = "SELECT message_id, failures, last_error FROM inbox_attempts WHERE failures > 0";
        let rows: Vec<(String, i32, Option<String>)> =
            sqlx::query_as(sql).fetch_all(&mut conn).await.expect("attempts");
        assert!(rows.is_empty(), "attempts were spent: {rows:?}");
    }

    /// Asserts that no session stays idle in a transaction for more than a second.
    pub async fn assert_no_idle_transaction(&self) {
        /// Each check starts a server process, which gives a merely delayed session time to proceed.
        const CHECKS: usize = 10;
        let sessions = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{}' AND state LIKE 'idle in transaction%'",
            self.schema
        );
        let old = format!("{sessions} AND clock_timestamp() - state_change > interval '1 second'");
        let in_a_row = AtomicUsize::new(0);
        // A transaction that has just begun may still end, so poll until it is gone or too old.
        until("no session is in a transaction", Duration::from_secs(30), || async {
            match self.number(&old).await {
                0 => in_a_row.store(0, Ordering::Relaxed),
                idle => {
                    let checks = in_a_row.fetch_add(1, Ordering::Relaxed) + 1;
                    assert!(checks < CHECKS, "{idle} sessions are idle in a transaction");
                }
            }
            match self.number(&sessions).await {
                0 => Ok(()),
                inside => Err(format!("{inside} in a transaction")),
            }
        })
        .await;
    }
}

/// The usual effect: inserts one row.
pub async fn effect(db: &mut PgConnection, id: &str, note: &str) -> Result<(), Failure> {
    sqlx::query("INSERT INTO effects (message_id, note) VALUES ($1, $2)")
        .bind(id)
        .bind(note)
        .execute(db)
        .await?;
    Ok(())
}
