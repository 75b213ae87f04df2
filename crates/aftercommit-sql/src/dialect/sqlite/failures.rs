//! `FailureSession` for SQLite.

use aftercommit_inbox::failures::{FailureSession, KeyId, Record, Scope, Transition};
use aftercommit_inbox::{Session as _, StoreError};
use async_trait::async_trait;

use super::session::SqliteSession;
use crate::executor::Executor as _;
use crate::failures::storing;
use crate::session::Phase;

#[async_trait]
impl FailureSession for SqliteSession {
    async fn store(
        &mut self,
        scope: &Scope,
        record: &Record,
        row: Option<i64>,
        transition: &Transition,
    ) -> Result<(), StoreError> {
        storing::store(self, scope, record, row, transition).await
    }

    async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError> {
        storing::blocked(self, scope, keys).await
    }

    async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError> {
        storing::append(self, scope, records).await
    }

    async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        const CALL: &str = "removing handled messages from the failure table";
        self.phase.expect(&[Phase::Open], CALL)?;
        self.between_handlers().await?;
        let removed =
            self.write(CALL, &format!("{} RETURNING id", storing::remove(self.dialect(), rows)), &[]).await?;
        Ok(removed.iter().filter_map(|row| row.int(0)).collect())
    }
}
