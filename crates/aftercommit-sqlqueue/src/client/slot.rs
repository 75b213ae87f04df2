//! Holds a connection between uses.

use std::path::Path;
use std::time::Duration;

use sqlx::sqlite::SqliteConnection;

use super::open;
use crate::error::{FileError, FileFault};

/// An idle connection, if any, and the identity of the file that it has open.
///
/// The connection is taken out while in use, so a cancelled future drops it and the next user never finds an open
/// transaction.
#[derive(Default)]
pub(super) struct ConnectionSlot {
    conn: Option<SqliteConnection>,
    identity: Option<Identity>,
}

impl ConnectionSlot {
    /// Takes the connection, reopening it if there is none or the path now names a different file. Writes to a moved or
    /// deleted file would succeed and be lost.
    pub(super) async fn take(&mut self, path: &Path, busy: Duration) -> Result<SqliteConnection, FileError> {
        let gone = || FileError::new(path, FileFault::Gone);
        let current = identity(path);
        match self.conn.take() {
            Some(conn) if current.is_some() && current == self.identity => return Ok(conn),
            Some(conn) => open::close(conn).await,
            None => {}
        }
        let current = current.ok_or_else(gone)?;
        let conn = open::existing(path, busy).await?;
        self.identity = Some(current);
        Ok(conn)
    }

    /// Returns the connection. Fails if the file was replaced meanwhile, because the operation may have used the old
    /// one.
    pub(super) fn put_back(&mut self, path: &Path, conn: SqliteConnection) -> Result<(), FileError> {
        self.conn = Some(conn);
        if identity(path) == self.identity {
            return Ok(());
        }
        Err(FileError::new(path, FileFault::Gone))
    }
}

/// A file's device and inode.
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
