#![doc = include_str!("../README.md")]
//!
//! # Design
//!
//! Under `src/`:
//!
//! - `source/` and `publisher/` each have a supervisor task and their own connection, so a resource alarm does not block
//!   acknowledgements.
//! - `source/delivery_limit/` republishes messages that a quorum queue is about to drop.
//! - `client/wire/` rewrites the frames that lapin cannot parse.
//! - `topology/` declares queues, and checks them over AMQP and the management API.
//!
//! Dead letters are confirmed, mandatory publishes through the default exchange, which cannot be deleted or unbound. The
//! broker's own dead-lettering is not used for them: a rejection is unconfirmed and records no reason, a missing binding loses
//! the message, its `x-death` header can make later routing drop it, and all consumers of a queue share one target.

mod broker;
mod client;
mod config;
mod error;
mod message;
mod publisher;
mod source;
mod topology;

pub use broker::{RabbitMq, connect};
pub use config::{Config, QueueType, Sasl};

/// The connection, for aftercommit's own lab. **This module is exempt from semver.**
pub mod driver {
    pub use crate::client::{Client as LabClient, open_for_lab};
}
