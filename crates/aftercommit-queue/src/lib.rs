//! The model of a queue in SQL tables: exchanges route each message to queues, whose sources lease it until it is settled.
//!
//! A storage implements [`QueueStorage`] and [`MessageWriter`]. This crate is shared by aftercommit's queue file and its PostgreSQL
//! broker, and is exempt from semver.

mod acker;
mod leases;
mod publisher;
mod settings;
mod source;
mod storage;
pub mod topology;

pub use publisher::{Envelope, MessageWriter, QueuePublisher, Routed};
pub use settings::Settings;
pub use source::{Mode, PREFETCH, QueueSource};
pub use storage::{Claim, Claimed, Lease, Poll, QueueStorage, Token, millis};
