//! PostgreSQL, with a schema for each test.

use std::str::FromStr as _;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::inbox::{Effect, InboxFixture, InboxSandbox};
use aftercommit_core::{BoxError, Failure, Message};
use aftercommit_sql::sqlx::postgres::{PgConnectOptions, PgConnection, PgPoolOptions};
use aftercommit_sql::sqlx::{self, AssertSqlSafe, ConnectOptions as _};
use aftercommit_sql::{PgInbox, PgInboxOptions};
use async_trait::async_trait;
use tokio::sync::Mutex;

use super::{entity, failures};

/// The shared server, with a new schema for each test that is dropped at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PostgresInboxFixture {
    /// Handlers write through sqlx.
    Sqlx,
    /// Handlers write through SeaORM entities and nested transactions.
    SeaOrm,
}

#[async_trait]
impl InboxFixture for PostgresInboxFixture {
    type Store = PgInbox;

    fn product(&self) -> &'static str {
        match self {
            Self::Sqlx => "postgres",
            Self::SeaOrm => "sea_orm",
        }
    }

    async fn open(&self, _trial: &str) -> Result<Arc<dyn InboxSandbox<PgInbox>>, BoxError> {
        let server = PgConnectOptions::from_str(&test_servers::services::postgres::url()?)
            .map_err(|_| "AFTERCOMMIT_POSTGRES_URL is not a PostgreSQL URL")?;
        let schema = format!("trial_{}", uuid::Uuid::new_v4().simple());
        let address = format!("{}:{}", server.get_host(), server.get_port());
        let mut db = server.connect().await.map_err(|error| {
            format!("PostgreSQL at {address} cannot be reached ({error}): run `cargo xtask services up`")
        })?;
        let sql = format!(
            "CREATE SCHEMA {schema}; SET search_path = {schema}; CREATE TABLE {schema}.effects \
             (number bigserial, consumer text NOT NULL, id bytea NOT NULL, note text NOT NULL); \
             CREATE TABLE {schema}.taken (one integer PRIMARY KEY); INSERT INTO {schema}.taken VALUES (1)"
        );
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut db).await?;
        let uses_sea_orm = *self == Self::SeaOrm;
        let sandbox = PgSandbox { server, schema, observer: Mutex::new(db), uses_sea_orm };
        sandbox.store().await?.migrate().await?;
        Ok(Arc::new(sandbox))
    }
}

struct PgSandbox {
    server: PgConnectOptions,
    schema: String,
    /// Kept open because tests poll, and the server starts a process for each connection.
    observer: Mutex<PgConnection>,
    uses_sea_orm: bool,
}

#[async_trait]
impl InboxSandbox<PgInbox> for PgSandbox {
    async fn store(&self) -> Result<PgInbox, BoxError> {
        // Some handlers block for a whole scenario, and others wait for a slow commit.
        let options = PgInboxOptions::default()
            .schema(self.schema.clone())?
            .idle_in_transaction_timeout(Duration::from_secs(600))?
            .statement_timeout(Duration::from_secs(120))?
            .lock_timeout(Duration::from_secs(60))?;
        // Handlers use unqualified table names.
        let server = self.server.clone().options([("search_path", self.schema.as_str())]);
        let pool = PgPoolOptions::new().max_connections(6).connect_lazy_with(server);
        Ok(PgInbox::with_options(pool, options))
    }

    async fn record(&self, db: &mut PgConnection, effect: &Effect) -> Result<(), Failure> {
        if self.uses_sea_orm {
            return Ok(entity::record(db, effect).await?);
        }
        sqlx::query("INSERT INTO effects (consumer, id, note) VALUES ($1, $2, $3)")
            .bind(&effect.consumer)
            .bind(&effect.id)
            .bind(&effect.note)
            .execute(db)
            .await?;
        Ok(())
    }

    async fn abort_transaction(&self, db: &mut PgConnection) -> Result<(), Failure> {
        sqlx::raw_sql("INSERT INTO taken VALUES (1)").execute(db).await?;
        Ok(())
    }

    async fn raw(&self, db: &mut PgConnection, sql: &'static str) -> Result<(), Failure> {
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
        let sql = "SELECT consumer_name, message_id FROM inbox_messages";
        Ok(sqlx::query_as(sql).fetch_all(&mut *self.observer.lock().await).await?)
    }

    async fn failures(&self) -> Result<u64, BoxError> {
        let sql = "SELECT coalesce(sum(failures), 0)::bigint FROM inbox_attempts";
        let sum: i64 = sqlx::query_scalar(sql).fetch_one(&mut *self.observer.lock().await).await?;
        Ok(u64::try_from(sum)?)
    }

    async fn waiting(&self) -> Result<u64, BoxError> {
        let count: i64 =
            sqlx::query_scalar(failures::WAITING).fetch_one(&mut *self.observer.lock().await).await?;
        Ok(count.try_into()?)
    }

    async fn dead_letters(&self) -> Result<Vec<Message>, BoxError> {
        let rows = sqlx::query_as(failures::DEAD_LETTERS).fetch_all(&mut *self.observer.lock().await).await?;
        rows.into_iter().map(failures::dead_letter).collect()
    }

    async fn end_delays(&self) -> Result<(), BoxError> {
        sqlx::raw_sql(failures::END_DELAYS).execute(&mut *self.observer.lock().await).await?;
        Ok(())
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        let sql = AssertSqlSafe(format!("DROP SCHEMA {} CASCADE", self.schema));
        sqlx::raw_sql(sql).execute(&mut *self.observer.lock().await).await?;
        Ok(())
    }
}
