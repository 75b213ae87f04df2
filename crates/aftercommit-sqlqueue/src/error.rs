//! Maps SQLite errors to the core error types, by result code.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aftercommit_core::BrokerError;
use sqlx::sqlite::SqliteError;

pub(crate) const PRODUCT: &str = "sqlqueue";

/// What is wrong with the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileFault {
    Gone,
    Locked,
    Full,
    ReadOnly,
    CannotOpen,
    Disk,
    Damaged,
    NoTables,
    Foreign,
    Newer,
    NoWal,
    Interrupted,
    Other,
}

impl fmt::Display for FileFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gone => "the file is gone; restore it, or restart to create an empty queue",
            Self::Locked => "another process holds its write lock; end the transaction that is open there",
            Self::Full => "the disk is full; free some space",
            Self::ReadOnly => {
                "the file, its directory or its disk is read-only; grant this user write permission"
            }
            Self::CannotOpen => {
                "the file cannot be opened; check that its directory exists and that this user has read and write \
                 permission"
            }
            Self::Disk => "a disk read or write failed; check the disk",
            Self::Damaged => {
                "the file is damaged or not an SQLite database; stop the programs that use it and restore a \
                 backup"
            }
            Self::NoTables => "the file has no queue tables; restart to create them",
            Self::Foreign => {
                "the queue tables have an unexpected schema; restore them, or give the queue a file of its own"
            }
            Self::Newer => "the tables have a newer schema version; upgrade this program",
            Self::NoWal => "the file system does not support write-ahead logging; use a local disk",
            Self::Interrupted => "the runtime shut down before the write was confirmed",
            Self::Other => "SQLite failed",
        })
    }
}

/// An error with the file's path. Cheap to clone, because one failed transaction may fail many writes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the queue file {}: {fault}", path.display())]
pub(crate) struct FileError {
    path: PathBuf,
    pub(crate) fault: FileFault,
    #[source]
    source: Option<Arc<sqlx::Error>>,
}

impl FileError {
    pub(crate) fn new(path: &Path, fault: FileFault) -> Self {
        Self { path: path.to_owned(), fault, source: None }
    }

    pub(crate) fn of(path: &Path, source: sqlx::Error) -> Self {
        let fault = classify(&source);
        Self { path: path.to_owned(), fault, source: Some(Arc::new(source)) }
    }

    pub(crate) fn address(&self) -> String {
        self.path.display().to_string()
    }
}

impl From<FileError> for BrokerError {
    fn from(error: FileError) -> Self {
        let (address, reason) = (error.address(), error.fault.to_string());
        match error.fault {
            FileFault::ReadOnly => Self::Denied { product: PRODUCT, address, reason },
            FileFault::Damaged
            | FileFault::NoTables
            | FileFault::Foreign
            | FileFault::Newer
            | FileFault::NoWal => Self::Topology {
                place: format!("the queue file {address}"),
                reason,
                source: Some(Box::new(error)),
            },
            FileFault::Other | FileFault::Interrupted => {
                Self::Backend { product: PRODUCT, action: "use the queue file", source: Box::new(error) }
            }
            _ => Self::Unreachable { product: PRODUCT, address, reason, source: Some(Box::new(error)) },
        }
    }
}

/// Classifies by SQLite's primary result code, the low byte of the extended one.
fn classify(error: &sqlx::Error) -> FileFault {
    let Some(code) = code(error) else {
        return match error {
            sqlx::Error::Io(_) => FileFault::Disk,
            _ => FileFault::Other,
        };
    };
    match code & 0xff {
        // A missing table or column: our statements are valid against our schema.
        1 | 17 => FileFault::Foreign,
        5 | 6 => FileFault::Locked,
        3 | 8 => FileFault::ReadOnly,
        10 => FileFault::Disk,
        11 | 26 => FileFault::Damaged,
        13 => FileFault::Full,
        14 => FileFault::CannotOpen,
        _ => FileFault::Other,
    }
}

fn code(error: &sqlx::Error) -> Option<i32> {
    let found = error.as_database_error()?;
    found.try_downcast_ref::<SqliteError>()?;
    found.code()?.parse().ok()
}
