//! Databases for the inbox suite.

mod entity;
mod failures;
mod mysql;
mod postgres;
mod sqlite;

pub use mysql::{FLAVORS, MySqlBooks};
pub use postgres::PostgresBooks;
pub use sqlite::SqliteBooks;
