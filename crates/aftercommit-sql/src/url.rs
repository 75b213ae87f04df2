//! Database URL parsing. Errors never include a value, because it could be part of a password.

#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(crate) mod server;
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
