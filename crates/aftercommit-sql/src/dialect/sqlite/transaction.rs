//! An application's transaction under the store's write lock.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use aftercommit_core::{BoxFuture, Fault, StoreError};
use aftercommit_inbox::driver::store::WriteLockHeld;
use sqlx::{SqlSafeStr as _, Sqlite, SqliteConnection, Transaction};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use super::executor::CONNECTION_WAIT;
use super::fault;
use super::file::DatabaseFile;
use super::inbox::SqliteInbox;
use super::statements::BEGIN;

/// A transaction from [`SqliteInbox::begin`]. As with sqlx's, `&mut *tx` is its connection, and dropping it rolls it back.
///
/// Every other writer waits until it ends.
#[derive(Debug)]
#[must_use = "dropping a transaction rolls it back"]
pub struct SqliteWriteTransaction {
    /// Declared before the guard, so that a drop starts the rollback before the next writer begins.
    inner: Transaction<'static, Sqlite>,
    _guard: OwnedMutexGuard<()>,
    inbox: SqliteInbox,
    db_file: Arc<DatabaseFile>,
}

impl SqliteWriteTransaction {
    pub(super) fn begin(inbox: &SqliteInbox) -> BoxFuture<'_, Result<Self, StoreError>> {
        const CALL: &str = "beginning a transaction";
        Box::pin(async move {
            let db_file = match inbox.0.db_file.get() {
                Some(known) => Arc::clone(known),
                None => inbox.db_file(&mut *inbox.acquire().await?).await?,
            };
            // The lock comes first, so that waiting transactions leave the pool to readers.
            let mut guard = lock(inbox, &db_file.write_lock).await?;
            let conn = if let Ok(conn) = timeout(CONNECTION_WAIT, inbox.acquire()).await {
                conn?
            } else {
                drop(guard);
                let _turn = lock(inbox, &db_file.waiting_connection).await?;
                let conn = inbox.acquire().await?;
                guard = lock(inbox, &db_file.write_lock).await?;
                conn
            };
            let inner = Transaction::begin(conn, Some(BEGIN.into_sql_str()))
                .await
                .map_err(|source| fault::error(&inbox.0.file(), fault::of_begin(&source), CALL, source))?;
            Ok(Self { inner, _guard: guard, inbox: inbox.clone(), db_file })
        })
    }

    /// Commits the transaction.
    ///
    /// # Errors
    /// [`Fault::Unknown`] if it may have been committed. After any other fault, it is rolled back.
    ///
    /// # Cancel safety
    /// A dropped future may or may not have committed.
    pub async fn commit(self) -> Result<(), StoreError> {
        const CALL: &str = "committing";
        let result = self.inner.commit().await;
        result
            .map_err(|source| fault::error(&self.inbox.0.file(), fault::of_commit(&source), CALL, source))?;
        if self.db_file.is_unchanged() {
            Ok(())
        } else {
            Err(self.db_file.changed_error(Fault::Unknown, CALL))
        }
    }

    /// Rolls the transaction back.
    ///
    /// # Errors
    /// [`StoreError`] if the statement fails. Nothing is committed.
    ///
    /// # Cancel safety
    /// Cancel safe: a dropped future also rolls back.
    pub async fn rollback(self) -> Result<(), StoreError> {
        let result = self.inner.rollback().await;
        result.map_err(|source| self.inbox.0.unavailable("rolling back", source))
    }
}

/// The wait is bounded, because the caller itself may hold the write lock.
async fn lock(inbox: &SqliteInbox, lock: &Arc<Mutex<()>>) -> Result<OwnedMutexGuard<()>, StoreError> {
    let limit = inbox.0.options.busy_timeout;
    timeout(limit, Arc::clone(lock).lock_owned()).await.map_err(|_| {
        let what = format!(
            "beginning a transaction failed in {}: this process's other writers did not finish within {limit:?}; inside a handler \
             or another transaction, use its connection; otherwise shorten the transactions or raise busy_timeout",
            inbox.0.file().display()
        );
        StoreError::new(Fault::Conflict, what).with_source(WriteLockHeld::default())
    })
}

impl Deref for SqliteWriteTransaction {
    type Target = SqliteConnection;

    fn deref(&self) -> &SqliteConnection {
        &self.inner
    }
}

impl DerefMut for SqliteWriteTransaction {
    fn deref_mut(&mut self) -> &mut SqliteConnection {
        &mut self.inner
    }
}
