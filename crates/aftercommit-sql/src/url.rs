//! Database URL parsing. Errors never include a value, because it could be part of a password.

#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

#[cfg(feature = "mysql")]
pub(crate) use mysql::MySqlUrl;
#[cfg(feature = "mysql")]
pub use mysql::mysql_server;
#[cfg(feature = "postgres")]
pub(crate) use postgres::PgUrl;
#[cfg(feature = "postgres")]
pub use postgres::postgres_server;
#[cfg(feature = "sqlite")]
pub use sqlite::sqlite_file;

/// A relay with one lane needs this many connections.
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(crate) const MIN_POOL_SIZE: u32 = 5;

/// Fails if a part of the password may have been parsed as something else.
#[cfg(any(feature = "postgres", feature = "mysql"))]
fn check_password_encoding(url: &sqlx_core::Url) -> Result<(), &'static str> {
    // The rest of a password with an unencoded `/` or `?`.
    let after_host =
        [url.path(), url.query().unwrap_or_default(), url.fragment().unwrap_or_default()].concat();
    if url.username().is_empty() && url.password().is_none() && after_host.contains('@') {
        return Err("it has an @ after the host");
    }
    if url.fragment().is_some() {
        return Err("it contains a #");
    }
    Ok(())
}
