//! Shows other processes which queues this one reads, with file locks, which end with the process.
//!
//! Each source locks one of its queue's numbered files exclusively. An observer tries shared locks, so two observers never take each
//! other for a reader. The files are empty and are never deleted, because another process may be about to lock one.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The lock files of one queue.
pub(crate) struct Readers {
    folder: PathBuf,
    name: String,
}

impl Readers {
    pub(crate) fn new(queue_file: &Path, queue: &str) -> Self {
        let mut folder = queue_file.as_os_str().to_owned();
        folder.push("-readers");
        Self { folder: folder.into(), name: format!("{:016x}", fnv1a(queue)) }
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{}-{number}", self.name))
    }

    /// Returns a file that counts as a reader until it is dropped.
    pub(crate) fn add(&self) -> io::Result<File> {
        match fs::create_dir(&self.folder) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let mut number = 0;
        loop {
            let file = File::options().append(true).read(true).create(true).open(self.path(number))?;
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) => number += 1,
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }

    pub(crate) fn exist(&self) -> io::Result<bool> {
        let mut number = 0;
        loop {
            let file = match File::open(self.path(number)) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
                opened => opened?,
            };
            match file.try_lock_shared() {
                Ok(()) => number += 1,
                Err(TryLockError::WouldBlock) => return Ok(true),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }
}

/// A queue's name may be no valid file name. Processes of different releases must agree on its hash.
fn fnv1a(name: &str) -> u64 {
    name.bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_read_until_its_last_reader_ends() {
        let folder = tempfile::tempdir().unwrap();
        let readers = Readers::new(&folder.path().join("queue.db"), "../orders/eu");
        let first = readers.add().unwrap();
        let second = readers.add().unwrap();
        drop(first);
        assert!(readers.exist().unwrap());
        drop(second);
        let other_observer = File::open(readers.path(0)).unwrap();
        other_observer.lock_shared().unwrap();
        assert!(!readers.exist().unwrap());
    }
}
