//! SQLite 3.37 and later, in a file.

mod check;
mod executor;
mod failures;
mod fault;
mod file;
mod hooks;
mod inbox;
mod lease;
mod liveness;
mod migrate;
mod options;
mod outbox;
mod retention;
mod sequence_sql;
mod sequences;
mod session;
mod standalone;
mod statements;
mod store;
mod syntax;
mod transaction;
mod write_lock;

pub use inbox::SqliteInbox;
pub use options::{SqliteInboxOptions, SqliteOutboxOptions};
pub use outbox::SqliteOutbox;
pub use session::SqliteSession;
pub use transaction::SqliteWriteTransaction;
