//! Classifies PostgreSQL errors by SQLSTATE. Messages depend on `lc_messages` and are never inspected.

use aftercommit_core::{Fault, StoreError};
use sqlx::error::DatabaseError;
use sqlx::postgres::{PgDatabaseError, PgSeverity};

use crate::fault::of_driver;

pub(super) const POOLER_FIX: &str = "add pgbouncer=true to the URL, use PgInboxOptions::named_statements(false), or set the pooler's max_prepared_statements";

const READ_ONLY: &str = "25006";
const DISK_FULL: &str = "53100";

/// Classifies a handler's error. Unlisted errors count as a failed attempt, including a lock timeout (55P03), a
/// statement timeout (57014) and an idle transaction timeout (25P03).
pub(super) fn of_returned(error: &(dyn DatabaseError + 'static)) -> Option<Fault> {
    let found = error.try_downcast_ref::<PgDatabaseError>()?;
    // A schema change invalidated a prepared statement. It works again on a new connection.
    if found.code() == "0A000" && found.routine() == Some("RevalidateCachedQuery") {
        return Some(Fault::Unavailable);
    }
    by_code(found.code()).or_else(|| by_severity(found))
}

/// Classifies an error of one of the store's statements other than COMMIT.
pub(crate) fn of_statement(error: &sqlx::Error) -> Fault {
    let Some(found) = of_database(error) else {
        // After a protocol error or similar, the connection is unusable.
        return of_driver(error).unwrap_or(Fault::Unavailable);
    };
    match found.code() {
        // A lock wait timed out or was cancelled: retry.
        "55P03" | "57014" => Fault::Conflict,
        // A handler ignored an error, ended the transaction or left it idle for too long.
        "25P01" | "25P02" | "25P03" | "3B001" => Fault::Aborted,
        "42P01" | "42703" | "3F000" => Fault::Schema,
        // After a failover, the server may be a standby.
        READ_ONLY => Fault::Unavailable,
        code => by_code(code).or_else(|| by_severity(found)).unwrap_or(Fault::Refused),
    }
}

/// Classifies an error of COMMIT.
///
/// PostgreSQL reports ERROR for a COMMIT only while it can still roll back, and PANIC after that, so ERROR means not
/// committed. The outcome is unknown after FATAL and PANIC, and for the classes that poolers, proxies and compatible
/// servers also use for an unknown outcome:
///
/// | SQLSTATE | meaning | fault |
/// |---|---|---|
/// | 08 | connection exception | unknown |
/// | 40003 | statement completion unknown | unknown |
/// | 53 | out of memory, disk or connections | unknown |
/// | 57 | operator intervention: shutdown, crash, cancel | unknown |
/// | 58, XX | system and internal errors | unknown |
/// | 40001, 40P01, 55P03 | serialization failure, deadlock, lock timeout | conflict |
/// | 23, 44, P0, 22, 25, 42, all others | a deferred constraint or trigger failed | refused |
///
/// Unlisted codes are definite failures. A deferred trigger can raise any code, and an unknown outcome would retry the
/// message indefinitely without counting an attempt.
pub(super) fn of_commit(error: &sqlx::Error) -> Fault {
    let Some(found) = of_database(error) else {
        return Fault::Unknown;
    };
    let code = found.code();
    let is_ambiguous = ["08", "53", "57", "58", "XX"].iter().any(|class| code.starts_with(class));
    if is_ambiguous || code == "40003" || found.severity() != PgSeverity::Error {
        return Fault::Unknown;
    }
    match code {
        "40001" | "40P01" | "55P03" => Fault::Conflict,
        _ => Fault::Refused,
    }
}

/// Wraps the error of one of the store's statements other than COMMIT.
pub(super) fn statement_error(call: &'static str, source: sqlx::Error) -> StoreError {
    error(of_statement(&source), call, source)
}

/// Wraps a driver error with the failed operation and, where known, the fix.
pub(super) fn error(fault: Fault, call: &'static str, source: sqlx::Error) -> StoreError {
    let what = match (fault, code(&source)) {
        // PgBouncer ends a session with 08P01 for any reason, such as a timeout.
        (_, Some("42P05" | "26000" | "08P01")) if !of_database(&source).is_some_and(ends_session) => {
            format!("{call} failed: the connection pooler does not support prepared statements; {POOLER_FIX}")
        }
        (_, Some(READ_ONLY)) => {
            format!(
                "{call} failed: the server is read-only; connect to the primary, or set default_transaction_read_only = off"
            )
        }
        (Fault::Schema, _) => {
            format!(
                "{call} failed: the inbox and outbox tables are missing or of another version; run migrate()"
            )
        }
        _ => format!("{call} failed"),
    };
    StoreError::new(fault, what).with_source(source)
}

pub(super) fn claim_error(error: StoreError) -> StoreError {
    crate::fault::claim_error(error, |source| code(source) == Some("55P03"))
}

pub(crate) fn code(error: &sqlx::Error) -> Option<&str> {
    of_database(error).map(PgDatabaseError::code)
}

fn of_database(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

/// SQLSTATE prefixes for prepared statements lost by a pooler, and for connection, authentication, missing-database,
/// resource, shutdown, startup and system errors.
const UNAVAILABLE: [&str; 13] =
    ["42P05", "26000", "40003", "57P01", "57P02", "57P03", "57P04", "57P05", "08", "28", "3D", "53", "58"];

fn by_code(code: &str) -> Option<Fault> {
    if matches!(code, "40001" | "40P01") {
        return Some(Fault::Conflict);
    }
    if code == DISK_FULL {
        return Some(Fault::Full);
    }
    UNAVAILABLE.iter().any(|prefix| code.starts_with(prefix)).then_some(Fault::Unavailable)
}

/// FATAL ends the session, and poolers send it with any code when they have no server for it. Class 25 has the timeouts of a
/// transaction, which are its handler's doing.
fn by_severity(error: &PgDatabaseError) -> Option<Fault> {
    (ends_session(error) && !error.code().starts_with("25")).then_some(Fault::Unavailable)
}

fn ends_session(error: &PgDatabaseError) -> bool {
    matches!(error.severity(), PgSeverity::Fatal | PgSeverity::Panic)
}
