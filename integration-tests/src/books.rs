//! Databases for the inbox suite.

mod entity;
mod failures;
mod postgres;
mod sqlite;

pub use postgres::{PostgresBooks, SeaOrmBooks};
pub use sqlite::SqliteBooks;
