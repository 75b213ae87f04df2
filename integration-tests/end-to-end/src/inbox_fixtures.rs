//! Databases for the inbox suite.

mod entity;
mod failures;
mod mysql;
mod postgres;
mod sqlite;

pub use mysql::{FLAVORS, MySqlInboxFixture};
pub use postgres::PostgresInboxFixture;
pub use sqlite::SqliteInboxFixture;
