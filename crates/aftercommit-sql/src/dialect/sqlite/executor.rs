//! [`Executor`] for SQLite.

use aftercommit_core::StoreError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::Session;
use async_trait::async_trait;
use sqlx::{AssertSqlSafe, SqliteConnection};

use super::inbox::SqliteInbox;
use super::session::SqliteSession;
use super::syntax::DIALECT;
use super::{fault, standalone};
use crate::executor::{Database, Dialect, Durability, Executor, Row, Value, bind};
use crate::liveness::{LivenessLock, LockId};
use crate::session::Phase;
use crate::sharing::Sharing;

/// How long the holder of the write lock waits for a connection. All of them may be waiting for that lock.
pub(super) const CONNECTION_WAIT: std::time::Duration = std::time::Duration::from_millis(50);

async fn fetch(conn: &mut SqliteConnection, sql: String, values: &[Value]) -> Result<Vec<Row>, sqlx::Error> {
    Row::decode_all(bind(sqlx::query(AssertSqlSafe(sql)), values).persistent(false).fetch_all(conn).await?)
}

impl SqliteSession {
    /// Runs SQL, and stays in the current phase.
    async fn send(
        &mut self,
        call: &'static str,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<Row>, StoreError> {
        let sql = self.shared.tables.fill(sql);
        let phase = std::mem::replace(&mut self.phase, Phase::InCall);
        let response = fetch(self.conn(), sql, values).await;
        self.finish_call(call, response, fault::of_own, phase)
    }
}

#[async_trait]
impl Executor for SqliteSession {
    fn dialect(&self) -> &'static Dialect {
        &DIALECT
    }

    async fn read(&mut self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.phase.expect(&[Phase::Idle], call)?;
        self.send(call, sql, &[]).await
    }

    async fn write(
        &mut self,
        call: &'static str,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<Row>, StoreError> {
        if self.phase != Phase::Open {
            self.begin().await?;
        }
        self.send(call, sql, values).await
    }

    async fn autocommit(
        &mut self,
        call: &'static str,
        sql: &str,
        _: Durability,
    ) -> Result<Vec<Row>, StoreError> {
        let query = sqlx::query(AssertSqlSafe(self.shared.tables.fill(sql))).persistent(false);
        let rows = standalone::run(self, call, query).await?;
        self.finish_call(call, Row::decode_all(rows), fault::of_own, Phase::Idle)
    }

    /// Takes no write lock, and so has no transaction to roll back.
    async fn read_and_recover(&mut self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.phase.expect(&[Phase::Idle], call)?;
        let result = self.send(call, sql, &[]).await;
        if self.phase == Phase::Failed {
            self.phase = Phase::Idle;
        }
        result
    }

    async fn commit(&mut self, call: &'static str, _: Durability) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Open], call)?;
        // No handler has run, so there is nothing to prove.
        self.phase = Phase::Proved;
        Session::commit(self).await
    }
}

#[async_trait]
impl Database for SqliteInbox {
    fn dialect(&self) -> &'static Dialect {
        &DIALECT
    }

    fn sharing(&self) -> &Sharing {
        &self.0.sharing
    }

    fn liveness_lock(&self, id: LockId) -> LivenessLock {
        super::liveness::hold(&self.0.file(), id)
    }

    async fn free_locks(&self, ids: &[LockId]) -> Result<Vec<LockId>, StoreError> {
        let database = self.0.file();
        Ok(ids.iter().copied().filter(|id| super::liveness::is_free(&database, *id)).collect())
    }

    async fn check_as_worker(&self) -> Result<(), StoreError> {
        aftercommit_inbox::InboxStore::check(self).await
    }

    async fn select(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        fetch(&mut *self.acquire().await?, self.0.tables.fill(sql), &[])
            .await
            .map_err(|source| self.error(call, source))
    }

    async fn executor(&self) -> Result<Box<dyn Executor>, StoreError> {
        Ok(Box::new(self.open().await?))
    }

    /// Waits for the write lock without a connection.
    async fn writer(&self) -> Result<Box<dyn Executor>, StoreError> {
        let lock = self.open().await?.write_lock();
        let guard = lock.lock_owned().await;
        if let Ok(session) = tokio::time::timeout(CONNECTION_WAIT, self.open()).await {
            return Ok(Box::new(session?.with_write_guard(guard)));
        }
        drop(guard);
        self.executor().await
    }
}
