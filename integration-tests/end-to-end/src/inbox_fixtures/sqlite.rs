//! SQLite, with a file for each test.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::inbox::{Effect, InboxFixture, InboxSandbox};
use aftercommit_core::{BoxError, Failure, Message};
use aftercommit_sql::sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use aftercommit_sql::sqlx::{self, ConnectOptions as _};
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use async_trait::async_trait;

use super::failures;

/// A new file for each test, removed at its end.
#[derive(Clone, Copy, Debug, Default)]
pub struct SqliteInboxFixture;

#[async_trait]
impl InboxFixture for SqliteInboxFixture {
    type Store = SqliteInbox;

    fn product(&self) -> &'static str {
        "sqlite"
    }

    fn one_writer(&self) -> Option<&'static str> {
        Some("SQLite has one writer per file")
    }

    async fn open(&self, _trial: &str) -> Result<Arc<dyn InboxSandbox<SqliteInbox>>, BoxError> {
        let sandbox = SqliteSandbox { folder: tempfile::tempdir()? };
        sandbox.store().await?.migrate().await?;
        let mut db = sandbox.connect().await?;
        sqlx::raw_sql("CREATE TABLE effects (consumer TEXT NOT NULL, id BLOB NOT NULL, note TEXT NOT NULL)")
            .execute(&mut db)
            .await?;
        sqlx::raw_sql("CREATE TABLE taken (one INTEGER PRIMARY KEY); INSERT INTO taken VALUES (1)")
            .execute(&mut db)
            .await?;
        Ok(Arc::new(sandbox))
    }
}

struct SqliteSandbox {
    folder: tempfile::TempDir,
}

impl SqliteSandbox {
    fn file(&self) -> std::path::PathBuf {
        self.folder.path().join("trial.db")
    }

    async fn connect(&self) -> Result<SqliteConnection, BoxError> {
        Ok(SqliteConnectOptions::new().filename(self.file()).connect().await?)
    }
}

#[async_trait]
impl InboxSandbox<SqliteInbox> for SqliteSandbox {
    async fn store(&self) -> Result<SqliteInbox, BoxError> {
        // Another instance's slow commit must not count as a conflict.
        let options = SqliteInboxOptions::default().busy_timeout(Duration::from_secs(60));
        Ok(SqliteInbox::open(self.file(), options).await?)
    }

    async fn record(&self, db: &mut SqliteConnection, effect: &Effect) -> Result<(), Failure> {
        sqlx::query("INSERT INTO effects (consumer, id, note) VALUES (?1, ?2, ?3)")
            .bind(&effect.consumer)
            .bind(&effect.id)
            .bind(&effect.note)
            .execute(db)
            .await?;
        Ok(())
    }

    /// Causes a conflict that makes SQLite roll back the transaction.
    async fn abort_transaction(&self, db: &mut SqliteConnection) -> Result<(), Failure> {
        sqlx::raw_sql("INSERT OR ROLLBACK INTO taken VALUES (1)").execute(db).await?;
        Ok(())
    }

    async fn raw(&self, db: &mut SqliteConnection, sql: &'static str) -> Result<(), Failure> {
        sqlx::raw_sql(sql).execute(db).await?;
        Ok(())
    }

    async fn effects(&self) -> Result<Vec<Effect>, BoxError> {
        let rows: Vec<(String, Vec<u8>, String)> =
            sqlx::query_as("SELECT consumer, id, note FROM effects ORDER BY rowid")
                .fetch_all(&mut self.connect().await?)
                .await?;
        Ok(rows.into_iter().map(|(consumer, id, note)| Effect { consumer, id, note }).collect())
    }

    async fn handled(&self) -> Result<Vec<(String, String)>, BoxError> {
        let all = sqlx::query_as("SELECT consumer_name, message_id FROM inbox_messages");
        Ok(all.fetch_all(&mut self.connect().await?).await?)
    }

    async fn failures(&self) -> Result<u64, BoxError> {
        let sum: i64 = sqlx::query_scalar("SELECT coalesce(sum(failures), 0) FROM inbox_attempts")
            .fetch_one(&mut self.connect().await?)
            .await?;
        Ok(u64::try_from(sum)?)
    }

    async fn waiting(&self) -> Result<u64, BoxError> {
        let count: i64 = sqlx::query_scalar(failures::WAITING).fetch_one(&mut self.connect().await?).await?;
        Ok(count.try_into()?)
    }

    async fn dead_letters(&self) -> Result<Vec<Message>, BoxError> {
        let rows = sqlx::query_as(failures::DEAD_LETTERS).fetch_all(&mut self.connect().await?).await?;
        rows.into_iter().map(failures::dead_letter).collect()
    }

    async fn end_delays(&self) -> Result<(), BoxError> {
        sqlx::raw_sql(failures::END_DELAYS).execute(&mut self.connect().await?).await?;
        Ok(())
    }

    async fn tear_down(&self) -> Result<(), BoxError> {
        Ok(())
    }
}
