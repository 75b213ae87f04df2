//! MySQL 8.0.30 and MariaDB 10.6, and later.
//!
//! Both get the same SQL. Only MySQL runs the text in `/*!80000 … */`, and only MariaDB that in `/*M! … */`.

mod access;
mod check;
mod claims;
mod driver;
mod executor;
mod failures;
mod fault;
mod inbox;
mod lease;
mod liveness;
mod migrate;
mod options;
mod outbox;
mod packet;
mod plain;
mod retention;
mod semisync;
mod sequences;
mod session;
mod settings;
mod statements;
mod store;
mod syntax;
mod transaction;

pub use inbox::MySqlInbox;
pub use options::{MySqlInboxOptions, MySqlOutboxOptions};
pub use outbox::MySqlOutbox;
pub use session::MySqlSession;
