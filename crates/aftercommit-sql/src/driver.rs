//! The stores' sessions, and what else aftercommit's own crates use of this one.
//!
//! **This module is exempt from semver:** any release may change it.

#[cfg(feature = "sqlx-mysql")]
pub use crate::dialect::mysql::MySqlSession;
#[cfg(feature = "sqlx-postgres")]
pub use crate::dialect::postgres::PgSession;
#[cfg(feature = "sqlx-sqlite")]
pub use crate::dialect::sqlite::SqliteSession;
#[cfg(feature = "_database")]
pub use crate::event_versions::{EventVersion, EventVersions};
#[cfg(feature = "sqlx-mysql")]
pub use crate::url::mysql_server;
#[cfg(feature = "sqlx-postgres")]
pub use crate::url::postgres_server;
#[cfg(feature = "sqlx-sqlite")]
pub use crate::url::sqlite_file;

/// SeaORM 2 on the connection of a handler.
#[cfg(all(feature = "sea-orm", feature = "_database"))]
pub mod sea_orm {
    pub use crate::sea_orm::driver::Driver;
}
