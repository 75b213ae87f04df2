//! Where the database is, and whether it is still there.

use std::path::{Path, PathBuf};

use aftercommit_inbox::{Fault, StoreError};

use super::write_lock::{WriteLock, write_lock};

/// The file of a store and the queue of its writers.
///
/// A file that was moved, deleted or replaced under an open connection can still be written, and what is written there is
/// lost: so it is looked at before each transaction and after each COMMIT.
pub(super) struct DatabaseFile {
    pub(super) write_lock: WriteLock,
    /// `None` for a database in memory.
    file: Option<(PathBuf, Option<Identity>)>,
}

impl DatabaseFile {
    /// The file as it is now; `None` for a database in memory.
    pub(super) fn new(file: Option<PathBuf>) -> Self {
        let write_lock = file.as_deref().map_or_else(WriteLock::default, write_lock);
        let file = file.map(|path| {
            let found = identity(&path);
            (path, found)
        });
        Self { write_lock, file }
    }

    pub(super) fn is_unchanged(&self) -> bool {
        self.file.as_ref().is_none_or(|(path, known)| identity(path) == *known)
    }

    pub(super) fn changed_error(&self, fault: Fault, call: &'static str) -> StoreError {
        let path = self.file.as_ref().map(|(path, _)| path.display().to_string()).unwrap_or_default();
        let what = format!(
            "{call} in {path}: it was moved, deleted or replaced while this program uses it; \
             put it back, or restart the program to go on with what is there"
        );
        StoreError::new(fault, what)
    }

    /// Refuses to begin anything in a file that is not the one of before.
    pub(super) fn expect_unchanged(&self, call: &'static str) -> Result<(), StoreError> {
        if self.is_unchanged() { Ok(()) } else { Err(self.changed_error(Fault::Unavailable, call)) }
    }
}

/// What a path leads to.
type Identity = (u64, u64);

#[cfg(unix)]
fn identity(path: &Path) -> Option<Identity> {
    use std::os::unix::fs::MetadataExt as _;
    path.metadata().ok().map(|found| (found.dev(), found.ino()))
}

/// Elsewhere an open file can be neither moved nor deleted.
#[cfg(not(unix))]
fn identity(path: &Path) -> Option<Identity> {
    path.metadata().ok().map(|_| (0, 0))
}
