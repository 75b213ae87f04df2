//! Database URL parsing. Errors never include a value, because it could be part of a password.

#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

#[cfg(feature = "postgres")]
pub use postgres::postgres_server;
#[cfg(feature = "postgres")]
pub(crate) use postgres::{MIN_POOL_SIZE, PgUrl};
#[cfg(feature = "sqlite")]
pub use sqlite::sqlite_file;
