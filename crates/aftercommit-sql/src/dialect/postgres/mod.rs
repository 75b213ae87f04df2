//! PostgreSQL 13 and later.

mod access;
mod check;
mod driver;
mod executor;
mod fault;
mod grants;
mod inbox;
mod installation;
mod lease;
mod migrate;
pub(crate) mod notifier;
mod options;
mod outbox;
#[cfg(feature = "pgqueue")]
pub mod pgqueue;
mod pooler;
mod prepared;
mod proof;
mod protocol;
mod removal;
mod retention;
mod sequence_sql;
mod sequences;
mod servers;
mod session;
mod standalone;
mod statements;
mod store;
mod syntax;
mod time_settings;
mod warnings;

pub use inbox::PgInbox;
pub use options::{PgInboxOptions, PgOutboxOptions};
pub use outbox::PgOutbox;
pub use session::PgSession;
