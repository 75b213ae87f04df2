//! The private database server of one seed, with the inbox and the tables `effects` and `delays`.

use std::sync::Arc;

use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_sql::MySqlInbox;
use sqlx::mysql::{MySqlPool, MySqlPoolOptions};
use sqlx::postgres::{PgPool, PgPoolOptions};
use sqlx::{AssertSqlSafe, raw_sql};
use test_servers::services::mysql::Flavor;
use test_servers::services::{mysql, postgres};

use crate::database::Database;
use crate::node::{self, Private};

/// The databases that the soak supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "lower")]
pub(crate) enum DatabaseKind {
    /// PostgreSQL
    Postgres,
    /// MySQL
    MySql,
    /// MariaDB
    MariaDb,
}

impl DatabaseKind {
    /// Its name on a command line.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }
}

/// `delays` has the handler's duration in seconds. It makes the backlog last, and leaves CPU time for the servers.
const DELAYS: &str = "CREATE TABLE delays (slow_key float8, other_keys float8, is_up bool); \
    INSERT INTO delays VALUES (0.25, 0.25, true)";

/// It has no unique key on the message, which would hide duplicate effects.
const MYSQL_EFFECTS: &str =
    "CREATE TABLE effects (number BIGINT AUTO_INCREMENT PRIMARY KEY, message_id TEXT NOT NULL, note TEXT)";

/// The pool is for the soak's own queries. It reconnects after a kill.
#[derive(Clone)]
pub(super) enum PrivateDatabase {
    Postgres { node: Private<postgres::Node>, pool: PgPool, schema: Box<Database> },
    MySql { node: Private<mysql::Node>, pool: MySqlPool },
}

impl PrivateDatabase {
    pub(super) async fn start(kind: DatabaseKind) -> Self {
        let database = match kind {
            DatabaseKind::Postgres => Self::postgres().await,
            DatabaseKind::MySql => Self::mysql(Flavor::MySql).await,
            DatabaseKind::MariaDb => Self::mysql(Flavor::MariaDb).await,
        };
        database.run(DELAYS).await;
        database
    }

    async fn postgres() -> Self {
        let node = node::postgres("").await;
        let schema = Box::new(Database::create(&node.url(), "operations").await);
        schema.run("ALTER TABLE effects ADD COLUMN number bigserial").await;
        Self::Postgres { node, pool: PgPoolOptions::new().connect_lazy_with(schema.observer()), schema }
    }

    async fn mysql(flavor: Flavor) -> Self {
        let node = node::mysql(flavor).await;
        let pool = MySqlPoolOptions::new().connect_lazy(&node.url()).expect("a MySQL URL");
        MySqlInbox::new(pool.clone()).migrate().await.expect("the inbox's tables");
        raw_sql(MYSQL_EFFECTS).execute(&pool).await.expect("the effects table");
        Self::MySql { node, pool }
    }

    /// The URL and the schema, for an instance.
    pub(super) fn location(&self) -> [String; 2] {
        match self {
            Self::Postgres { schema, .. } => [schema.url(), schema.schema().to_owned()],
            Self::MySql { node, .. } => [node.url(), String::new()],
        }
    }

    pub(super) fn control(&self) -> Arc<dyn ConsumerControl> {
        match self {
            Self::Postgres { schema, .. } => schema.inbox().consumer_control(),
            Self::MySql { pool, .. } => MySqlInbox::new(pool.clone()).consumer_control(),
        }
    }

    /// Kills the server with SIGKILL.
    pub(super) async fn kill(&self) {
        match self {
            Self::Postgres { node, .. } => node.call(postgres::Node::kill).await,
            Self::MySql { node, .. } => node.call(mysql::Node::kill).await,
        }
    }

    pub(super) async fn start_again(&self) {
        match self {
            Self::Postgres { node, .. } => node.call(postgres::Node::start_again).await,
            Self::MySql { node, .. } => node.call(mysql::Node::start_again).await,
        }
    }

    /// Runs statements, and returns the number of rows that they changed.
    pub(super) async fn run(&self, sql: &str) -> u64 {
        let statements = raw_sql(AssertSqlSafe(sql.to_owned()));
        let changed = match self {
            Self::Postgres { pool, .. } => statements.execute(pool).await.map(|done| done.rows_affected()),
            Self::MySql { pool, .. } => statements.execute(pool).await.map(|done| done.rows_affected()),
        };
        changed.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Queries one number.
    pub(super) async fn number(&self, sql: &str) -> i64 {
        let text = AssertSqlSafe(sql.to_owned());
        let number = match self {
            Self::Postgres { pool, .. } => sqlx::query_scalar(text).fetch_one(pool).await,
            Self::MySql { pool, .. } => sqlx::query_scalar(text).fetch_one(pool).await,
        };
        number.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    /// Removes the effects, and returns the message and instance of each, in order. A cursor would skip those that
    /// commit out of order.
    pub(super) async fn take_effects(&self) -> Vec<(String, String)> {
        const EFFECTS: &str = "SELECT number, message_id, note FROM effects ORDER BY number";
        let rows: sqlx::Result<Vec<(i64, String, String)>> = match self {
            Self::Postgres { pool, .. } => sqlx::query_as(EFFECTS).fetch_all(pool).await,
            Self::MySql { pool, .. } => sqlx::query_as(EFFECTS).fetch_all(pool).await,
        };
        let rows = rows.expect("the effects");
        // One row at a time, because InnoDB would lock the gaps of a scan against the handlers.
        let deletes: String = rows
            .iter()
            .map(|(number, ..)| format!("DELETE FROM effects WHERE number = {number}; "))
            .collect();
        self.run(&format!("BEGIN; {deletes}COMMIT")).await;
        rows.into_iter().map(|(_, id, instance)| (id, instance)).collect()
    }

    /// Asserts that no failed attempt is recorded.
    pub(super) async fn assert_no_failed_attempts(&self) {
        const SPENT: &str = "SELECT CONVERT(concat_ws(': ', message_id, last_error) USING utf8mb4) \
            FROM inbox_attempts WHERE failures > 0";
        match self {
            Self::Postgres { schema, .. } => schema.assert_no_failed_attempts().await,
            Self::MySql { pool, .. } => {
                let spent: Vec<String> = sqlx::query_scalar(SPENT).fetch_all(pool).await.expect("attempts");
                assert!(spent.is_empty(), "attempts were spent: {spent:?}");
            }
        }
    }
}
