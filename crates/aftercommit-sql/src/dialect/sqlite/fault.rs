//! What SQLite's errors mean, by result code.

use std::path::Path;

use aftercommit_inbox::{Fault, StoreError};
use sqlx::sqlite::SqliteError;

use crate::fault::of_driver;

/// Primary result codes: the low byte of an extended one.
mod code {
    /// A statement that is wrong, for what is in the file.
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
    /// Extended: our hook refused a commit.
    pub(super) const CONSTRAINT_COMMITHOOK: i32 = 531;
}

/// A handler's error. What is not listed is the handler's own affair and costs an attempt.
pub(super) fn of_handler(error: &sqlx::Error) -> Option<Fault> {
    match of_database(error) {
        Some(code) => by_code(code),
        None => of_driver(error),
    }
}

/// An error of a statement of ours, other than COMMIT.
pub(super) fn of_statement(error: &sqlx::Error) -> Fault {
    match of_database(error) {
        Some(code::CONSTRAINT_COMMITHOOK) => Fault::Aborted,
        Some(code) => by_code(code).unwrap_or(Fault::Refused),
        None => of_driver(error).unwrap_or(Fault::Unavailable),
    }
}

/// An error of COMMIT. BUSY and a deferred constraint leave the transaction open: it did not commit.
/// A write or sync that failed may have put enough on the disk for recovery to find the commit.
pub(super) fn of_commit(error: &sqlx::Error) -> Fault {
    match of_database(error).map(primary) {
        Some(code::BUSY | code::LOCKED) => Fault::Conflict,
        Some(code::CONSTRAINT) => Fault::Refused,
        // The same, and the next transaction writes over what there is of it.
        Some(code::FULL) => Fault::Full,
        _ => Fault::Unknown,
    }
}

/// An error of BEGIN. It is refused on a connection that somebody left inside a transaction: another one will do.
pub(super) fn of_begin(error: &sqlx::Error) -> Fault {
    match of_database(error).map(primary) {
        Some(code::ERROR) => Fault::Unavailable,
        _ => of_statement(error),
    }
}

/// An error of a statement of ours that no handler ran before in its transaction: a table or a column that is not there is
/// nobody's doing.
pub(super) fn of_own(error: &sqlx::Error) -> Fault {
    match of_database(error).map(primary) {
        Some(code::ERROR | code::SCHEMA) => Fault::Schema,
        _ => of_statement(error),
    }
}

/// An error of ours with what was being done, and to which file.
pub(super) fn error(file: &Path, fault: Fault, call: &'static str, source: sqlx::Error) -> StoreError {
    let file = file.display();
    let advice = match of_database(&source).map(primary) {
        Some(code::FULL) => "its disk is full; make room",
        Some(code::READONLY | code::PERM) => {
            "it, its folder or its disk is read-only; give this user the right to write there"
        }
        Some(code::CANTOPEN) => {
            "it cannot be opened; see to its folder and to the right to read and write there"
        }
        Some(code::IOERR) => "the disk failed to read or write; see to the disk",
        Some(code::CORRUPT | code::NOTADB) => {
            "it is damaged or no SQLite file; end the programs that use it and restore a copy"
        }
        Some(code::BUSY) => "another process holds its write lock; end the transaction that is open there",
        _ if fault == Fault::Schema => {
            "the tables of inbox and outbox are missing or not as migrate() makes them; restore them, or set a prefix of their own"
        }
        _ => return StoreError::new(fault, format!("{call} in {file}")).with_source(source),
    };
    StoreError::new(fault, format!("{call} in {file}: {advice}")).with_source(source)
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
    let found = error.as_database_error()?;
    found.try_downcast_ref::<SqliteError>()?;
    found.code()?.parse().ok()
}

const fn primary(code: i32) -> i32 {
    code & 0xff
}
