//! Database URL parsing. Errors never include a value, because it could be part of a password.

#[cfg(feature = "sqlx-mysql")]
mod mysql;
#[cfg(feature = "sqlx-postgres")]
mod postgres;
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) mod server;
#[cfg(feature = "sqlx-sqlite")]
mod sqlite;

#[cfg(feature = "sqlx-mysql")]
pub(crate) use mysql::MySqlUrl;
#[cfg(feature = "sqlx-mysql")]
pub use mysql::mysql_server;
#[cfg(feature = "sqlx-postgres")]
pub(crate) use postgres::PgUrl;
#[cfg(feature = "sqlx-postgres")]
pub use postgres::postgres_server;
#[cfg(feature = "sqlx-sqlite")]
pub use sqlite::sqlite_file;
