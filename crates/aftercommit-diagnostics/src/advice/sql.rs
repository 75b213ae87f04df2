use std::error::Error;
use std::io::ErrorKind;

use aftercommit::sql::sqlx;
use sqlx::error::DatabaseError;
#[cfg(feature = "mysql")]
use sqlx::mysql::MySqlDatabaseError;
#[cfg(feature = "postgres")]
use sqlx::postgres::PgDatabaseError;

use super::Advice;

// The driver's connection errors do not name their database, so this advice covers both servers.
pub(super) const WRONG_PROTOCOL: Advice = Advice::new(
    "the server did not respond like PostgreSQL or MySQL; check the URL's scheme, host, port (usually 5432 or 3306) and `sslmode`; \
     a MySQL account with IAM or LDAP authentication needs `enable-cleartext-plugin=true`",
);
const TLS: Advice = Advice::new(if cfg!(any(feature = "postgres-tls", feature = "mysql")) {
    "check `sslmode` in the URL, that the server has TLS enabled, and that its certificate matches the host and is \
     trusted (`sslrootcert`); for MySQL, the keys are `ssl-mode` and `ssl-ca`; a certificate of X.509 version 1 is not supported"
} else {
    "this build has no TLS for PostgreSQL; reinstall with `--features postgres-tls`, or remove `sslmode` and \
     `sslrootcert` from the URL"
});
const MISSING_FILE: Advice = Advice::new(
    "check that the server is running, and that the socket or certificate files in the URL (such as `sslrootcert` or \
     `ssl-ca`) exist and are readable",
);

/// The error that the database itself returned, if `error` is or directly wraps one.
pub(crate) fn database_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a dyn DatabaseError> {
    #[cfg(feature = "postgres")]
    if let Some(error) = error.downcast_ref::<PgDatabaseError>() {
        return Some(error);
    }
    #[cfg(feature = "mysql")]
    if let Some(error) = error.downcast_ref::<MySqlDatabaseError>() {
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
        #[cfg(feature = "mysql")]
        if let Some(mysql) = database.try_downcast_ref::<MySqlDatabaseError>() {
            return of_mysql_number(mysql.number());
        }
        return of_sqlite_code(database.code()?.parse().ok()?);
    }
    match error.downcast_ref::<sqlx::Error>()? {
        sqlx::Error::PoolTimedOut => {
            Some(Advice::new("check that the server accepts connections, and that the pool has a free one"))
        }
        _ if !cfg!(any(feature = "postgres", feature = "mysql")) => None,
        sqlx::Error::Io(error) => Some(match error.kind() {
            // rustls reports a failed handshake, such as a rejected certificate, as invalid data.
            ErrorKind::InvalidData => TLS,
            ErrorKind::NotFound | ErrorKind::PermissionDenied => MISSING_FILE,
            kind => super::of_connection(kind, WRONG_PROTOCOL),
        }),
        sqlx::Error::Tls(_) => Some(TLS),
        sqlx::Error::Protocol(_) => Some(WRONG_PROTOCOL),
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

#[cfg(feature = "mysql")]
const fn of_mysql_number(number: u16) -> Option<Advice> {
    Some(Advice::new(match number {
        1045 | 1698 => {
            "check the user and the password in the URL (/ is written %2F, @ is %40, : is %3A, # is %23, ? is %3F, % is %25), \
             that the account may connect from this host, and that it does not require TLS or a certificate"
        }
        1130 => "create an account for this host: `CREATE USER 'NAME'@'HOST' IDENTIFIED BY …`",
        1129 => "the server has blocked this host after failed connections; run `mysqladmin flush-hosts`",
        1820 | 1862 => "the password has expired; set a new one with `ALTER USER NAME IDENTIFIED BY …`",
        3118 | 4151 => "unlock the account: `ALTER USER NAME ACCOUNT UNLOCK`",
        3159 => "the server requires TLS; set `ssl-mode=required` or stricter in the URL",
        1049 => "check the database name at the end of the URL, or create it: `CREATE DATABASE NAME`",
        1046 => "add the database name to the end of the URL",
        1044 => "check the database name, and give the user access to it: `GRANT ALL ON NAME.* TO USER`",
        1142 | 1143 | 1227 | 1370 => "grant the user the missing privilege: `GRANT … ON NAME.* TO USER`",
        1050 => "a table with that name already exists; choose another database with --schema NAME",
        1290 | 1792 | 1836 | 1874 => {
            "`inbox reconcile` queries must only read; other commands need a writable primary"
        }
        1040 | 1203 | 1226 => {
            "close other clients' connections, or raise the server's max_connections or the account's limits"
        }
        1021 | 1114 => "free space on the server's disk",
        1053 => return Some(Advice::BUSY),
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
