//! MySQL and MariaDB, with a database for each test.

use std::str::FromStr as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::inbox::{Effect, InboxFixture, InboxSandbox};
use aftercommit_core::{BoxError, Failure, Message};
use aftercommit_sql::{MySqlInbox, MySqlInboxOptions};
use async_trait::async_trait;
use sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlPoolOptions, MySqlSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _};
use test_servers::services::Service as _;
use test_servers::services::mysql::Flavor;
use tokio::sync::Mutex;

use super::failures;

/// The servers that [`MySqlInboxFixture`] runs on.
pub const FLAVORS: [Flavor; 2] = [Flavor::MySql, Flavor::MariaDb];

/// A shared server, with a new database for each test that is dropped at its end.
#[derive(Clone, Copy, Debug)]
pub struct MySqlInboxFixture {
    /// The server.
    pub flavor: Flavor,
    /// Whether handlers run in plain transactions instead of XA transactions.
    pub is_plain: bool,
}

#[async_trait]
impl InboxFixture for MySqlInboxFixture {
    type Store = MySqlInbox;

    fn product(&self) -> &'static str {
        match (self.is_plain, self.flavor) {
            (false, flavor) => flavor.name(),
            (true, Flavor::MySql) => "mysql_plain",
            (true, Flavor::MariaDb) => "mariadb_plain",
        }
    }

    async fn open(&self, _trial: &str) -> Result<Arc<dyn InboxSandbox<MySqlInbox>>, BoxError> {
        let name = self.flavor.name();
        let server = MySqlConnectOptions::from_str(&self.flavor.url()?)
            .map_err(|_| format!("AFTERCOMMIT_{}_URL is not a MySQL URL", name.to_uppercase()))?;
        // The store's own tests cover TLS, which is slow in an unoptimised build.
        let is_optional = matches!(server.get_ssl_mode(), MySqlSslMode::Preferred);
        let server = if is_optional { server.ssl_mode(MySqlSslMode::Disabled) } else { server };
        let address = format!("{}:{}", server.get_host(), server.get_port());
        let mut db = server.connect().await.map_err(|error| {
            format!("{name} at {address} cannot be reached ({error}): run `cargo xtask services up {name}`")
        })?;
        let database = format!("trial_{}", uuid::Uuid::new_v4().simple());
        let sql = format!(
            "CREATE DATABASE {database}; USE {database}; \
             CREATE TABLE effects (number BIGINT AUTO_INCREMENT PRIMARY KEY, consumer TEXT NOT NULL, \
             id BLOB NOT NULL, note TEXT NOT NULL); \
             CREATE TABLE taken (number INT UNSIGNED PRIMARY KEY)"
        );
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut db).await?;
        let sandbox = MySqlSandbox {
            server: server.database(&database),
            database,
            is_plain: self.is_plain,
            observer: Mutex::new(db),
        };
        sandbox.store().await?.migrate().await?;
        Ok(Arc::new(sandbox))
    }
}

struct MySqlSandbox {
    server: MySqlConnectOptions,
    database: String,
    is_plain: bool,
    observer: Mutex<MySqlConnection>,
}

/// InnoDB ends a deadlock by rolling back the transaction with fewer changes. This is more than any batch has.
const RIVAL_ROWS: u32 = 1000;

const END_DELAYS: &str = "UPDATE inbox_failures SET due_at = stored_at; \
    UPDATE inbox_failure_keys SET due_at = '2000-01-01' WHERE owner IS NULL";

const DEAD_LETTERS: &str = "SELECT CONVERT(envelope USING utf8mb4), message_key, body, \
    CONVERT(consumer_name USING utf8mb4), CONVERT(message_id USING utf8mb4), CONVERT(failure_class USING utf8mb4), \
    CONVERT(last_error USING utf8mb4), attempts, first_failed_at, last_failed_at \
    FROM inbox_failures WHERE state = 'dead' ORDER BY id";

async fn insert_rows(db: &mut MySqlConnection, numbers: impl IntoIterator<Item = u32>) -> sqlx::Result<()> {
    let rows = Vec::from_iter(numbers.into_iter().map(|number| format!("({number})"))).join(", ");
    sqlx::raw_sql(AssertSqlSafe(format!("INSERT INTO taken VALUES {rows}"))).execute(db).await.map(drop)
}

#[async_trait]
impl InboxSandbox<MySqlInbox> for MySqlSandbox {
    async fn store(&self) -> Result<MySqlInbox, BoxError> {
        // Some handlers block for a whole scenario, and others wait for a slow commit.
        let options = MySqlInboxOptions::default()
            .plain_transactions(self.is_plain)
            .idle_in_transaction_timeout(Duration::from_secs(600))?
            .statement_timeout(Duration::from_secs(120))?
            .lock_timeout(Duration::from_secs(60))?;
        let pool = MySqlPoolOptions::new().max_connections(6).connect_lazy_with(self.server.clone());
        Ok(MySqlInbox::with_options(pool, options))
    }

    async fn record(&self, db: &mut MySqlConnection, effect: &Effect) -> Result<(), Failure> {
        sqlx::query("INSERT INTO effects (consumer, id, note) VALUES (?, ?, ?)")
            .bind(&effect.consumer)
            .bind(&effect.id)
            .bind(&effect.note)
            .execute(db)
            .await?;
        Ok(())
    }

    /// Loses a deadlock. Other errors undo only their statement.
    async fn abort_transaction(&self, db: &mut MySqlConnection) -> Result<(), Failure> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let own_row = NEXT.fetch_add(RIVAL_ROWS + 1, Ordering::Relaxed);
        let mut connection = self.server.connect().await?;
        let mut rival = connection.begin().await?;
        insert_rows(&mut rival, own_row + 1..=own_row + RIVAL_ROWS).await?;
        insert_rows(db, [own_row]).await?;
        let (lost, won) = tokio::join!(insert_rows(db, [own_row + 1]), insert_rows(&mut rival, [own_row]));
        won?;
        rival.rollback().await?;
        Ok(lost?)
    }

    async fn raw(&self, db: &mut MySqlConnection, sql: &'static str) -> Result<(), Failure> {
        sqlx::raw_sql(sql).execute(db).await?;
        Ok(())
    }

    async fn effects(&self) -> Result<Vec<Effect>, BoxError> {
        let sql = "SELECT consumer, id, note FROM effects ORDER BY number";
        let rows: Vec<(String, Vec<u8>, String)> =
            sqlx::query_as(sql).fetch_all(&mut *self.observer.lock().await).await?;
        Ok(rows.into_iter().map(|(consumer, id, note)| Effect { consumer, id, note }).collect())
    }

    async fn handled(&self) -> Result<Vec<(String, String)>, BoxError> {
        let sql = "SELECT CONVERT(consumer_name USING utf8mb4), CONVERT(message_id USING utf8mb4) FROM inbox_messages";
        Ok(sqlx::query_as(sql).fetch_all(&mut *self.observer.lock().await).await?)
    }

    async fn failures(&self) -> Result<u64, BoxError> {
        let sql = "SELECT CAST(coalesce(sum(failures), 0) AS UNSIGNED) FROM inbox_attempts";
        Ok(sqlx::query_scalar(sql).fetch_one(&mut *self.observer.lock().await).await?)
    }

    async fn waiting(&self) -> Result<u64, BoxError> {
        let count: i64 =
            sqlx::query_scalar(failures::WAITING).fetch_one(&mut *self.observer.lock().await).await?;
        Ok(count.try_into()?)
    }

    async fn dead_letters(&self) -> Result<Vec<Message>, BoxError> {
        let rows = sqlx::query_as(DEAD_LETTERS).fetch_all(&mut *self.observer.lock().await).await?;
        rows.into_iter().map(failures::dead_letter).collect()
    }

    async fn end_delays(&self) -> Result<(), BoxError> {
        sqlx::raw_sql(END_DELAYS).execute(&mut *self.observer.lock().await).await?;
        Ok(())
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        let sql = AssertSqlSafe(format!("DROP DATABASE {}", self.database));
        sqlx::raw_sql(sql).execute(&mut *self.observer.lock().await).await?;
        Ok(())
    }
}
