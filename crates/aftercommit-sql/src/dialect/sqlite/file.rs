//! Detects that the database file was moved, deleted or replaced.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use aftercommit_core::{Fault, StoreError};
use sqlx::Row as _;
use sqlx::sqlite::SqliteConnection;
use tokio::sync::Mutex;

use super::write_lock::{WriteLock, write_lock};

/// A store's file and its write lock.
///
/// An open connection can still write to a file that was moved, deleted or replaced, and those writes are lost. So the
/// file is checked before each transaction and after each COMMIT.
#[derive(Debug)]
pub(super) struct DatabaseFile {
    pub(super) write_lock: WriteLock,
    /// Held by the one application transaction that may keep a connection while it waits for the write lock.
    pub(super) waiting_connection: Arc<Mutex<()>>,
    /// `None` for an in-memory database.
    file: Option<(PathBuf, Option<Identity>)>,
}

impl DatabaseFile {
    /// Records the file's current identity.
    pub(super) fn new(file: Option<PathBuf>) -> Self {
        let write_lock = file.as_deref().map_or_else(WriteLock::default, write_lock);
        let file = file.map(|path| {
            let found = identity(&path);
            (path, found)
        });
        Self { write_lock, waiting_connection: Arc::default(), file }
    }

    pub(super) fn is_unchanged(&self) -> bool {
        self.file.as_ref().is_none_or(|(path, known)| identity(path) == *known)
    }

    pub(super) fn changed_error(&self, fault: Fault, call: &'static str) -> StoreError {
        let path = self.file.as_ref().map(|(path, _)| path.display().to_string()).unwrap_or_default();
        let what = format!(
            "{call} failed in {path}: the file was moved, deleted or replaced while in use; \
             put it back, or restart the program to use the current file"
        );
        StoreError::new(fault, what)
    }

    pub(super) fn expect_unchanged(&self, call: &'static str) -> Result<(), StoreError> {
        if self.is_unchanged() { Ok(()) } else { Err(self.changed_error(Fault::Unavailable, call)) }
    }
}

/// Returns the database's path, or `None` if it is in memory.
pub(super) async fn database_path(conn: &mut SqliteConnection) -> Result<Option<PathBuf>, sqlx::Error> {
    let row =
        sqlx::query("SELECT file FROM pragma_database_list WHERE name = 'main'").fetch_one(conn).await?;
    let file: Option<String> = row.try_get(0)?;
    Ok(file.filter(|file| !file.is_empty()).map(PathBuf::from))
}

/// Device and inode.
type Identity = (u64, u64);

#[cfg(unix)]
fn identity(path: &Path) -> Option<Identity> {
    use std::os::unix::fs::MetadataExt as _;
    path.metadata().ok().map(|found| (found.dev(), found.ino()))
}

/// On other platforms an open file cannot be moved or deleted.
#[cfg(not(unix))]
fn identity(path: &Path) -> Option<Identity> {
    path.metadata().ok().map(|_| (0, 0))
}
