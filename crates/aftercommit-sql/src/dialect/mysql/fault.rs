//! Classifies MySQL's errors by number and SQLSTATE. Messages depend on `lc_messages` and are never inspected.

use aftercommit_core::{Fault, StoreError};
use sqlx::error::DatabaseError;
use sqlx::mysql::MySqlDatabaseError;

use crate::fault::of_driver;

pub(super) const DEADLOCK: u16 = 1213;
pub(super) const OUT_OF_RANGE: u16 = 1690;
pub(super) const WRONG_VALUE: u16 = 1231;
pub(super) const NO_SUCH_SAVEPOINT: u16 = 1305;
pub(super) const TOO_MANY_PREPARED: u16 = 1461;
pub(super) const IN_TRANSACTION: u16 = 1568;
pub(super) const READ_ONLY_TRANSACTION: u16 = 1792;
const LOCK_WAIT_TIMEOUT: u16 = 1205;
const NO_DATABASE_SELECTED: u16 = 1046;
const PACKET_TOO_LARGE: u16 = 1153;

/// The statement is not allowed in the state of the XA transaction.
const XA_STATE: u16 = 1399;
const XA_DEADLOCK: u16 = 1614;

/// A record changed since the snapshot (MariaDB); lock wait timeout; deadlock; the XA transaction was rolled back (three codes); a table
/// definition changed; Group Replication's certification failed.
const CONFLICT: [u16; 8] = [1020, LOCK_WAIT_TIMEOUT, DEADLOCK, 1402, 1613, XA_DEADLOCK, 1412, 3101];

/// Those outside the SQLSTATE classes 08 and 28: out of memory (two codes); the host is blocked or refused; too many connections, queries
/// or prepared statements; a statement must be prepared again; the connection was killed, lost or idle for too long.
const UNAVAILABLE: [u16; 13] =
    [1037, 1041, 1129, 1130, 1203, 1226, TOO_MANY_PREPARED, 1615, 1927, 2006, 2013, 3169, 4031];

/// The disk or a table is full.
const FULL: [u16; 2] = [1021, 1114];

/// The server is read-only. The first is also returned for other restrictions, such as `secure_file_priv`.
const READ_ONLY_SERVER: [u16; 3] = [1290, 1836, 1874];

/// A syntax error. Vitess reports one with the last number, which stands for any error.
pub(super) const SYNTAX: [u16; 3] = [1064, 1149, 1105];

/// The user has no access to the database, the table or a column.
const DENIED: [u16; 3] = [1044, 1142, 1143];

/// The database or the table does not exist.
const MISSING: [u16; 2] = [1049, 1146];

pub(super) const IGNORED_ERROR: &str = "a handler ignored a failed statement, for which the server rolled the transaction back; return the error";
pub(super) const READ_ONLY: &str =
    "the server is read-only; connect to the primary or the writer endpoint, or wait for a promotion";

/// Classifies a handler's error. Unlisted errors count as a failed attempt, including a statement timeout.
pub(super) fn of_handler(error: &sqlx::Error) -> Option<Fault> {
    error.as_database_error().map_or_else(|| of_driver(error), of_returned)
}

pub(super) fn of_returned(error: &(dyn DatabaseError + 'static)) -> Option<Fault> {
    let found = error.try_downcast_ref::<MySqlDatabaseError>()?;
    let number = found.number();
    let state = found.code().unwrap_or_default();
    if CONFLICT.contains(&number) || state == "40001" {
        Some(Fault::Conflict)
    } else if FULL.contains(&number) {
        Some(Fault::Full)
    } else {
        let is_listed = UNAVAILABLE.contains(&number) || READ_ONLY_SERVER.contains(&number);
        let is_connection_error = state.starts_with("08");
        let is_login_error = state.starts_with("28");
        (is_listed || is_connection_error || is_login_error).then_some(Fault::Unavailable)
    }
}

/// Classifies an error of one of the store's statements.
pub(super) fn of_statement(error: &sqlx::Error) -> Fault {
    match number(error) {
        // After a protocol error or similar, the connection is unusable. The store's transactions are read-only if the server is.
        None | Some(READ_ONLY_TRANSACTION) => Fault::Unavailable,
        // The statement was interrupted or timed out, or a handler ignored an error that rolled the transaction back.
        Some(1317 | 1969 | 3024 | XA_STATE | NO_SUCH_SAVEPOINT) => Fault::Conflict,
        Some(WRONG_VALUE) => Fault::Unsafe,
        Some(number) if MISSING.contains(&number) || matches!(number, NO_DATABASE_SELECTED | 1054) => {
            Fault::Schema
        }
        Some(_) => of_handler(error).unwrap_or(Fault::Refused),
    }
}

/// Whether a table or its database does not exist.
pub(super) fn is_missing(error: &sqlx::Error) -> bool {
    number(error).is_some_and(|number| MISSING.contains(&number))
}

pub(super) fn is_denied(error: &sqlx::Error) -> bool {
    number(error).is_some_and(|number| DENIED.contains(&number))
}

/// Wraps the error of one of the store's statements.
pub(super) fn error(call: &str, source: sqlx::Error) -> StoreError {
    with_fault(of_statement(&source), call, source)
}

/// Wraps a driver error with the failed operation and, where known, the fix.
pub(super) fn with_fault(fault: Fault, call: &str, source: sqlx::Error) -> StoreError {
    let reason = match (number(&source), fault) {
        (Some(WRONG_VALUE), _) => {
            "commits are not durable; set innodb_flush_log_at_trx_commit = 1 and sync_binlog = 1 again"
        }
        (Some(XA_STATE | XA_DEADLOCK), _) => IGNORED_ERROR,
        (Some(PACKET_TOO_LARGE), _) => "the statement is too large for the server; raise max_allowed_packet",
        (Some(NO_DATABASE_SELECTED), _) => "no database is selected; name one in the URL, or set the schema",
        (Some(number), _) if number == READ_ONLY_TRANSACTION || READ_ONLY_SERVER.contains(&number) => {
            READ_ONLY
        }
        (_, Fault::Schema) => "the inbox and outbox tables are missing or of another version; run migrate()",
        _ => "",
    };
    let separator = if reason.is_empty() { "" } else { ": " };
    StoreError::new(fault, format!("{call} failed{separator}{reason}")).with_source(source)
}

pub(super) fn claim_error(error: StoreError) -> StoreError {
    crate::fault::claim_error(error, |source| number(source) == Some(LOCK_WAIT_TIMEOUT))
}

pub(super) fn number(error: &sqlx::Error) -> Option<u16> {
    of_database(error).map(MySqlDatabaseError::number)
}

fn of_database(error: &sqlx::Error) -> Option<&MySqlDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}
