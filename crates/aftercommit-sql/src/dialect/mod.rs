//! One module per database. Files with the same job have the same name.

mod forwarding;
#[cfg(feature = "sqlx-mysql")]
pub(crate) mod mysql;
#[cfg(feature = "sqlx-postgres")]
pub(crate) mod postgres;
#[cfg(feature = "sqlx-sqlite")]
pub(crate) mod sqlite;
