//! SQLite 3.37 and later, in a file.

mod admin;
mod check;
mod counters;
mod fault;
mod hooks;
mod lease;
mod migrate;
mod options;
mod outbox;
mod place;
mod retention;
mod sequences;
mod session;
mod short;
mod statements;
mod store;
mod writer;

pub use options::{SqliteInboxOptions, SqliteOutboxOptions};
pub use outbox::SqliteOutbox;
pub use session::SqliteSession;
pub use store::SqliteInbox;
