//! A database in which an open snapshot stops vacuum.
//!
//! It is a separate database, so that the baseline can run in between: a snapshot keeps the old row versions of only its own
//! database. The role needs `CREATEDB`.

use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection as _, raw_sql};

use crate::app;
use crate::error::Result;
use crate::target::Target;

/// The schema whose tables outlast the runs.
pub(crate) const SCHEMA: &str = "public";

pub(crate) struct Snapshot {
    /// The same servers, with the snapshot's database.
    pub(crate) target: Target,
    name: String,
    outside: PgConnection,
    holder: PgConnection,
}

impl Snapshot {
    /// Creates the database and its tables, and opens the snapshot.
    pub(crate) async fn open(target: &Target) -> Result<Self> {
        let (name, mut outside) = (format!("bench_snapshot_{}", std::process::id()), target.connect().await?);
        raw_sql(AssertSqlSafe(format!("CREATE DATABASE {name}"))).execute(&mut outside).await?;
        let mut target = target.clone();
        target.postgres = target.postgres.database(&name);
        app::store(&target, SCHEMA, 1).await?;
        let mut holder = target.connect().await?;
        raw_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").execute(&mut holder).await?;
        Ok(Self { target, name, outside, holder })
    }

    /// Runs the statements that leave old row versions, each in its own transaction.
    pub(crate) async fn age(&self, statements: &[&str]) -> Result<()> {
        let mut database = self.target.connect().await?;
        for (number, sql) in (1..).zip(statements) {
            eprintln!("ageing the tables: step {number} of {}", statements.len());
            raw_sql(AssertSqlSafe(*sql)).execute(&mut database).await?;
        }
        Ok(database.close().await?)
    }

    pub(crate) async fn close(mut self) -> Result<()> {
        self.holder.close().await?;
        let sql = format!("DROP DATABASE {} WITH (FORCE)", self.name);
        raw_sql(AssertSqlSafe(sql)).execute(&mut self.outside).await?;
        Ok(())
    }
}
