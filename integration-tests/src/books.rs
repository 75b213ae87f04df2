//! Databases for the inbox suite.

mod failures;
mod postgres;
mod sqlite;

pub use postgres::PostgresBooks;
pub use sqlite::SqliteBooks;
