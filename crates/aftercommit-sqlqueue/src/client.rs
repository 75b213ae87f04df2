//! This process's access to a queue file: one connection for writes and one for reads.

pub(crate) mod clock;
mod commit;
mod open;
mod slot;
pub(crate) mod table;
mod write;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use aftercommit_core::BoxFuture;
use parking_lot::Mutex;
use sqlx::sqlite::SqliteConnection;
use tokio::sync::watch;

use crate::config::Config;
use crate::error::FileError;
use slot::ConnectionSlot;

pub(crate) use open::has_tables;

/// Shared by all brokers in this process that use the same file. SQLite has one write lock per file, so writes queue
/// here and share transactions.
pub(crate) struct File {
    path: PathBuf,
    busy: Duration,
    waiting: Mutex<write::Queue>,
    writer: tokio::sync::Mutex<ConnectionSlot>,
    reader: tokio::sync::Mutex<ConnectionSlot>,
    /// Incremented whenever this process may have made a message visible.
    changes: watch::Sender<u64>,
}

static FILES: LazyLock<Mutex<HashMap<PathBuf, Weak<File>>>> = LazyLock::new(Default::default);

impl File {
    /// Opens the file, creating it and its tables if necessary.
    pub(crate) async fn open(config: &Config) -> Result<Arc<Self>, FileError> {
        open::prepare(&config.path, config.busy_timeout).await?;
        let path = config.path.canonicalize();
        let path = path.map_err(|_| FileError::new(&config.path, crate::error::FileFault::Gone))?;
        Ok(Self::shared(path, config.busy_timeout))
    }

    fn shared(path: PathBuf, busy: Duration) -> Arc<Self> {
        let mut files = FILES.lock();
        if let Some(file) = files.get(&path).and_then(Weak::upgrade) {
            return file;
        }
        files.retain(|_, file| file.strong_count() > 0);
        let file = Arc::new(Self {
            path: path.clone(),
            busy,
            waiting: Mutex::default(),
            writer: tokio::sync::Mutex::default(),
            reader: tokio::sync::Mutex::default(),
            changes: watch::Sender::new(0),
        });
        files.insert(path, Arc::downgrade(&file));
        file
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Subscribes to this process's writes that may have made a message visible.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Runs a read query. Cancelling it drops the connection, which is reopened on the next use.
    pub(crate) async fn read<T: Send>(
        &self,
        query: impl for<'c> FnOnce(&'c mut SqliteConnection) -> BoxFuture<'c, Result<T, sqlx::Error>> + Send,
    ) -> Result<T, FileError> {
        let mut slot = self.reader.lock().await;
        let mut conn = slot.take(&self.path, self.busy).await?;
        match query(&mut conn).await {
            Ok(found) => {
                slot.put_back(&self.path, conn)?;
                Ok(found)
            }
            Err(error) => {
                open::close(conn).await;
                Err(FileError::of(&self.path, error))
            }
        }
    }
}

impl std::fmt::Debug for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("File").field("path", &self.path).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
