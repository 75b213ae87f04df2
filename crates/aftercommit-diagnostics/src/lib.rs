//! URL validation, error formatting and troubleshooting advice, shared by `aftercommit-cli` and `aftercommit-lab`.
//! Applications do not need this crate.

mod advice;
#[doc(hidden)]
pub mod command;
mod database;
mod text;
mod urls;

pub use advice::Advice;
pub use database::{DatabaseKind, check_database_url, database_kind};
pub use text::{describe, shell_quote};
pub use urls::{UrlError, check_broker_url};
