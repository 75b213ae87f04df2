use std::error::Error;
#[cfg(feature = "postgres")]
use std::io::ErrorKind;

use aftercommit::sql::sqlx;
use sqlx::error::DatabaseError;
#[cfg(feature = "postgres")]
use sqlx::postgres::PgDatabaseError;

use super::Advice;

#[cfg(feature = "postgres")]
pub(super) const WRONG_PROTOCOL: Advice = Advice::new(
    "the server did not respond like PostgreSQL; check the URL's host, port (usually 5432) and `sslmode`",
);
#[cfg(feature = "postgres")]
const TLS: Advice = Advice::new(if cfg!(feature = "postgres-tls") {
    "check `sslmode` in the URL, that the server has TLS enabled, and that its certificate matches the host and is \
     trusted (`sslrootcert`)"
} else {
    "this build has no TLS for PostgreSQL; reinstall with `--features postgres-tls`, or remove `sslmode` and \
     `sslrootcert` from the URL"
});
#[cfg(feature = "postgres")]
const MISSING_FILE: Advice = Advice::transient(
    "check that the server is running, and that the socket or certificate files in the URL (`sslrootcert`, `sslcert`, \
     `sslkey`) exist and are readable",
);

/// The error that the database itself returned, if `error` is or directly wraps one.
pub(crate) fn database_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a dyn DatabaseError> {
    #[cfg(feature = "postgres")]
    if let Some(error) = error.downcast_ref::<PgDatabaseError>() {
        return Some(error);
    }
    error.downcast_ref::<sqlx::Error>()?.as_database_error()
}

pub(super) fn advice(error: &(dyn Error + 'static)) -> Option<Advice> {
    if let Some(database) = database_error(error) {
        #[cfg(feature = "postgres")]
        if let Some(postgres) = database.try_downcast_ref::<PgDatabaseError>() {
            return of_sqlstate(postgres.code());
        }
        return of_sqlite_code(database.code()?.parse().ok()?);
    }
    match error.downcast_ref::<sqlx::Error>()? {
        #[cfg(feature = "postgres")]
        sqlx::Error::Io(error) => Some(match error.kind() {
            // rustls reports a failed handshake, such as a rejected certificate, as invalid data.
            ErrorKind::InvalidData => TLS,
            ErrorKind::NotFound | ErrorKind::PermissionDenied => MISSING_FILE,
            kind => super::of_connection(kind, WRONG_PROTOCOL),
        }),
        #[cfg(feature = "postgres")]
        sqlx::Error::Tls(_) => Some(TLS),
        #[cfg(feature = "postgres")]
        sqlx::Error::Protocol(_) => Some(WRONG_PROTOCOL),
        sqlx::Error::PoolTimedOut => Some(Advice::TIMED_OUT),
        _ => None,
    }
}

#[cfg(feature = "postgres")]
fn of_sqlstate(state: &str) -> Option<Advice> {
    Some(Advice::new(match state {
        "28P01" => {
            "check the password in the URL: / is written %2F, @ is %40, : is %3A, # is %23, ? is %3F, % is %25"
        }
        "28000" => {
            "check the role in the URL: it must exist (`createuser NAME`) and pg_hba.conf must allow it"
        }
        "3D000" => "check the database name at the end of the URL, or create it: `createdb NAME`",
        "42501" => {
            "grant the role the missing privilege; creating tables needs `GRANT CREATE ON DATABASE NAME TO ROLE` or \
             `… ON SCHEMA …`"
        }
        "42P07" => "a table with that name already exists; choose another schema with --schema NAME",
        "42939" => "PostgreSQL reserves names that start with pg_; choose another schema name",
        "25006" => "`inbox reconcile` queries must only read; other commands need a writable primary",
        "53300" => "close other clients' connections, or raise the server's max_connections",
        "53100" => "free space on the server's disk",
        "57P01" | "57P02" | "57P03" => return Some(Advice::BUSY),
        _ => return None,
    }))
}

/// The low byte of an extended result code is the primary code.
const fn of_sqlite_code(code: i32) -> Option<Advice> {
    Some(Advice::new(match code & 0xff {
        3 | 8 | 23 => "give this user write access to the file and its folder",
        5 | 6 => "stop the program that is writing to the file, or wait for it",
        10 => "check the disk",
        11 | 26 => "the file is damaged or is not an SQLite database; use another file, or restore a backup",
        13 => "free space on that disk",
        14 => "check the path: the folder must exist and be writable by this user",
        _ => return None,
    }))
}
