//! An in-process write lock per database file.
//!
//! SQLite allows one writer per file. This process's writers queue here, in order and without a timeout, instead of
//! polling SQLite's lock until their busy timeout expires.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Weak};

use tokio::sync::Mutex;

/// Held for the whole of a transaction.
pub(super) type WriteLock = Arc<Mutex<()>>;

static FILES: LazyLock<parking_lot::Mutex<HashMap<PathBuf, Weak<Mutex<()>>>>> =
    LazyLock::new(Default::default);

/// Returns the lock that all of this process's stores on `file` share.
pub(super) fn write_lock(file: &Path) -> WriteLock {
    let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let mut files = FILES.lock();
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
        let direct = write_lock(Path::new("Cargo.toml"));
        let indirect = write_lock(Path::new("./src/../Cargo.toml"));
        assert!(Arc::ptr_eq(&direct, &indirect));
        assert!(!Arc::ptr_eq(&direct, &write_lock(Path::new("src/lib.rs"))));
    }
}
