//! A database for one side of a comparison, with its table of effects.
//!
//! A schema would not do: pgmq's has a fixed name, and a snapshot keeps the old row versions of its whole database. The role
//! needs `CREATEDB`.

use std::sync::atomic::{AtomicU32, Ordering};

use sqlx::{AssertSqlSafe, Connection as _, query_as, raw_sql};

use crate::error::{Error, Result};
use crate::process::wait_until_idle;
use crate::target::Target;

/// It holds no connection, so during a run the only ones are those of the measured side.
pub(crate) struct Database {
    /// Points at this database, as both the store and the broker.
    pub(crate) target: Target,
    name: String,
    outside: Target,
}

impl Database {
    /// The broker of `outside` must be PostgreSQL.
    pub(crate) async fn create(outside: &Target) -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let name = format!("bench_{}_{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let mut url = url::Url::parse(&outside.url)?;
        url.set_path(&format!("/{name}"));
        let mut target = outside.clone();
        target.postgres = target.postgres.database(&name);
        target.url = url.into();

        execute(outside, &format!("CREATE DATABASE {name}")).await?;
        execute(&target, "CREATE TABLE effects (message_id text NOT NULL, body bytea NOT NULL)").await?;
        Ok(Self { target, name, outside: outside.clone() })
    }

    pub(crate) async fn execute(&self, sql: &str) -> Result<()> {
        execute(&self.target, sql).await
    }

    /// Does the work that filling a queue's table leaves for autovacuum and the checkpointer, so that it is not measured.
    pub(crate) async fn settle(&self, table: &str) -> Result<()> {
        self.execute(&format!("VACUUM (ANALYZE) {table}")).await?;
        // If the role lacks permission, a checkpoint may occur during the run, which affects both sides equally.
        let _ = self.execute("CHECKPOINT").await;
        wait_until_idle().await
    }

    /// The number of handled messages. Fails if one has several rows.
    pub(crate) async fn count_effects(&self) -> Result<u32> {
        let mut connection = self.target.connect().await?;
        let sql = "SELECT count(*), count(DISTINCT message_id COLLATE \"C\") FROM effects";
        let (rows, ids): (i64, i64) = query_as(sql).fetch_one(&mut connection).await?;
        connection.close().await?;
        if rows != ids {
            return Err(Error::new(format!("found {rows} rows for {ids} distinct messages")));
        }
        Ok(u32::try_from(rows)?)
    }

    /// Checks that this many messages wrote exactly one row each.
    pub(crate) async fn verify_effects(&self, messages: u32) -> Result<()> {
        let rows = self.count_effects().await?;
        if rows != messages {
            return Err(Error::new(format!(
                "expected one row for each of {messages} messages, found {rows}"
            )));
        }
        Ok(())
    }

    pub(crate) async fn remove(self) -> Result<()> {
        execute(&self.outside, &format!("DROP DATABASE {} WITH (FORCE)", self.name)).await
    }
}

async fn execute(target: &Target, sql: &str) -> Result<()> {
    let mut connection = target.connect().await?;
    raw_sql(AssertSqlSafe(sql)).execute(&mut connection).await?;
    Ok(connection.close().await?)
}
