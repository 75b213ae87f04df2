//! A [`LivenessLock`] beside an SQLite database: a locked, empty file in the folder `<database>-processes`.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tokio::sync::watch;

use crate::liveness::{LivenessLock, LockId, LockState};

/// Another process may delete the folder or the file before it is locked.
const ATTEMPTS: usize = 3;

pub(super) fn hold(database: &Path, id: LockId) -> LivenessLock {
    let created = folder_of(database).and_then(|folder| LockFile::create(&folder, id));
    let failed = |error: &io::Error| tracing::debug!(%error, "failed to lock the file that shows that this process runs");
    let file = created.inspect_err(failed).ok();
    let (state, receiver) =
        watch::channel(if file.is_some() { LockState::Held } else { LockState::Unsupported });
    LivenessLock::new(id, receiver, (state, file))
}

pub(super) fn is_free(database: &Path, id: LockId) -> bool {
    folder_of(database).is_ok_and(|folder| remove_if_free(&folder.join(id.to_string())))
}

/// All paths of a file have the same folder. A database in memory has none.
fn folder_of(database: &Path) -> io::Result<PathBuf> {
    let mut folder = database.canonicalize()?.into_os_string();
    folder.push("-processes");
    Ok(folder.into())
}

/// Returns whether the file was missing or not locked. The shared lock keeps two observers from taking each other for its holder.
fn remove_if_free(path: &Path) -> bool {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) => return error.kind() == ErrorKind::NotFound,
    };
    let is_free = file.try_lock_shared().is_ok();
    if is_free {
        // Another observer may have deleted it.
        let _ = fs::remove_file(path);
    }
    is_free
}

struct LockFile {
    path: PathBuf,
    _file: File,
}

impl LockFile {
    /// It also deletes the files of processes that were killed.
    fn create(folder: &Path, id: LockId) -> io::Result<Self> {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            if entry.file_name().to_str().and_then(LockId::parse).is_some() {
                remove_if_free(&entry.path());
            }
        }
        let path = folder.join(id.to_string());
        for _ in 0..ATTEMPTS {
            fs::create_dir_all(folder)?;
            let file = match File::create(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                created => created?,
            };
            if file.try_lock().is_ok() && path.exists() {
                return Ok(Self { path, _file: file });
            }
        }
        Err(io::Error::other("the file cannot be locked"))
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // A file that stays is deleted by the next process. The folder is deleted only if it is empty.
        let _ = fs::remove_file(&self.path);
        let _ = self.path.parent().map(fs::remove_dir);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_ends_with_its_holder_and_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let database = folder.path().join("shop.db");
        File::create(&database).unwrap();
        let killed = folder_of(&database).unwrap().join(LockId::random().to_string());
        fs::create_dir(killed.parent().unwrap()).unwrap();
        File::create(&killed).unwrap();
        let id = LockId::random();
        let lock = hold(&database, id);
        assert_eq!(lock.held(), Some(id));
        assert!(!is_free(&database, id) && !killed.exists());
        drop(lock);
        assert!(is_free(&database, id));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
