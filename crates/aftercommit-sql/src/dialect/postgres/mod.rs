//! PostgreSQL 13 and later.

pub(crate) mod access;
pub(crate) mod check;
pub(crate) mod driver;
mod executor;
pub(crate) mod fault;
mod footprint;
pub(crate) mod grants;
mod inbox;
pub(crate) mod installation;
mod lease;
pub(crate) mod listener;
pub(crate) mod migrate;
pub(crate) mod notifier;
mod options;
mod outbox;
pub(crate) mod pooler;
pub(crate) mod prepared;
pub(crate) mod proof;
mod protocol;
mod removal;
mod retention;
mod sequence_sql;
mod sequences;
pub(crate) mod servers;
mod session;
mod standalone;
pub(crate) mod statements;
pub(crate) mod store;
mod syntax;
mod time_settings;
pub(crate) mod warnings;

pub use inbox::PgInbox;
pub use options::{PgInboxOptions, PgOutboxOptions};
pub use outbox::PgOutbox;
pub use session::PgSession;
