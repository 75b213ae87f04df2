//! One writer per file and process.
//!
//! SQLite has one write lock per file. Writers of one process queue here, in order and for as long
//! as it takes, instead of polling for that lock until their busy timeout is over.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, PoisonError, Weak};

use tokio::sync::Mutex;

/// Held from begin to the end of the transaction.
pub(super) type WriteLock = Arc<Mutex<()>>;

static FILES: LazyLock<std::sync::Mutex<HashMap<PathBuf, Weak<Mutex<()>>>>> = LazyLock::new(Default::default);

/// The queue of a file, the same for every pool and store of this process that writes to it.
pub(super) fn write_lock(file: &Path) -> WriteLock {
    let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let mut files = FILES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(write_lock) = files.get(&file).and_then(Weak::upgrade) {
        return write_lock;
    }
    files.retain(|_, write_lock| write_lock.strong_count() > 0);
    let write_lock = WriteLock::default();
    files.insert(file, Arc::downgrade(&write_lock));
    write_lock
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_paths_of_a_file_share_one_lock() {
        let here = write_lock(Path::new("Cargo.toml"));
        let there = write_lock(Path::new("./src/../Cargo.toml"));
        assert!(Arc::ptr_eq(&here, &there));
        assert!(!Arc::ptr_eq(&here, &write_lock(Path::new("src/lib.rs"))));
    }
}
