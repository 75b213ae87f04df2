//! Classifies SQLite errors by result code.

use std::path::Path;

use aftercommit_core::{Fault, StoreError};
use sqlx::error::DatabaseError;
use sqlx::sqlite::SqliteError;

use crate::fault::of_driver;

/// Primary result codes: the low byte of an extended one.
mod code {
    /// The statement is invalid, or does not match the schema.
    pub(super) const ERROR: i32 = 1;
    pub(super) const PERM: i32 = 3;
    pub(super) const BUSY: i32 = 5;
    pub(super) const LOCKED: i32 = 6;
    pub(super) const NOMEM: i32 = 7;
    pub(super) const READONLY: i32 = 8;
    pub(super) const IOERR: i32 = 10;
    pub(super) const CORRUPT: i32 = 11;
    pub(super) const FULL: i32 = 13;
    pub(super) const CANTOPEN: i32 = 14;
    pub(super) const PROTOCOL: i32 = 15;
    pub(super) const SCHEMA: i32 = 17;
    pub(super) const CONSTRAINT: i32 = 19;
    pub(super) const NOTADB: i32 = 26;
    /// Extended code: the commit hook rejected a commit.
    pub(super) const CONSTRAINT_COMMITHOOK: i32 = 531;
}

/// Classifies a handler's error. Unlisted errors count as a failed attempt.
pub(super) fn of_returned(error: &(dyn DatabaseError + 'static)) -> Option<Fault> {
    by_code(code_of(error)?)
}

/// Classifies an error of one of the store's statements other than COMMIT.
pub(super) fn of_statement(error: &sqlx::Error) -> Fault {
    match of_database(error) {
        Some(code::CONSTRAINT_COMMITHOOK) => Fault::Aborted,
        Some(code) => by_code(code).unwrap_or(Fault::Refused),
        None => of_driver(error).unwrap_or(Fault::Unavailable),
    }
}

/// Classifies an error of COMMIT. BUSY and a deferred constraint leave the transaction open and uncommitted. After a
/// failed write or sync, recovery may still find the commit on disk.
pub(super) fn of_commit(error: &sqlx::Error) -> Fault {
    match of_database(error).map(primary) {
        Some(code::BUSY | code::LOCKED) => Fault::Conflict,
        Some(code::CONSTRAINT) => Fault::Refused,
        // Not committed either: the next transaction overwrites the partial write.
        Some(code::FULL) => Fault::Full,
        _ => Fault::Unknown,
    }
}

/// Classifies an error of BEGIN. It fails on a connection that was left inside a transaction, and another connection
/// will work.
pub(super) fn of_begin(error: &sqlx::Error) -> Fault {
    match of_database(error).map(primary) {
        Some(code::ERROR) => Fault::Unavailable,
        _ => of_statement(error),
    }
}

/// Classifies an error of a store statement that no handler preceded in its transaction. A missing table or column is
/// then a schema fault.
pub(super) fn of_own(error: &sqlx::Error) -> Fault {
    match of_database(error).map(primary) {
        Some(code::ERROR | code::SCHEMA) => Fault::Schema,
        _ => of_statement(error),
    }
}

/// Wraps a driver error with the failed operation, the file and, where known, the fix.
pub(super) fn error(file: &Path, fault: Fault, call: &'static str, source: sqlx::Error) -> StoreError {
    let file = file.display();
    let advice = match of_database(&source).map(primary) {
        Some(code::FULL) => "the disk is full; free some space",
        Some(code::READONLY | code::PERM) => {
            "the file, its directory or its file system is read-only; give this user write access"
        }
        Some(code::CANTOPEN) => {
            "the file cannot be opened; check that its directory exists and that this user can read and write there"
        }
        Some(code::IOERR) => "disk I/O error; check the disk",
        Some(code::CORRUPT | code::NOTADB) => {
            "the file is corrupt or not an SQLite database; stop the programs that use it and restore a backup"
        }
        Some(code::BUSY) => {
            "another connection holds the write lock; end the transaction if it is in another process; \
             within one process, begin every write with the inbox's or outbox's begin()"
        }
        _ if fault == Fault::Schema => {
            "the inbox and outbox tables are missing or differ from what migrate() creates; \
             restore them, or set a table prefix"
        }
        _ => return StoreError::new(fault, format!("{call} failed in {file}")).with_source(source),
    };
    StoreError::new(fault, format!("{call} failed in {file}: {advice}")).with_source(source)
}

fn by_code(code: i32) -> Option<Fault> {
    match primary(code) {
        code::BUSY | code::LOCKED => Some(Fault::Conflict),
        code::FULL => Some(Fault::Full),
        code::PERM
        | code::NOMEM
        | code::READONLY
        | code::IOERR
        | code::CORRUPT
        | code::CANTOPEN
        | code::PROTOCOL
        | code::NOTADB => Some(Fault::Unavailable),
        _ => None,
    }
}

fn of_database(error: &sqlx::Error) -> Option<i32> {
    code_of(error.as_database_error()?)
}

fn code_of(error: &(dyn DatabaseError + 'static)) -> Option<i32> {
    error.try_downcast_ref::<SqliteError>()?.code()?.parse().ok()
}

const fn primary(code: i32) -> i32 {
    code & 0xff
}
