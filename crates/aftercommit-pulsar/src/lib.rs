#![doc = include_str!("../README.md")]
//!
//! # Design
//!
//! Much of this crate works around the `pulsar` 6.9 client library. Each workaround has its own file under `src/`, so that it
//! can be removed when the library changes:
//!
//! - Consumers resubscribe silently, even with retries disabled: `client/reconnect_guard.rs`.
//! - Producers resend unconfirmed messages: `publisher/resend_guard.rs`.
//! - Acknowledgements have no response, and cover whole entries only: `source/barrier.rs`, `source/entries.rs`.
//! - Chunks are delivered one by one: `source/chunks.rs`.
//! - Changes of the active consumer are hidden: `source/order.rs`, `source/standby.rs`.
//! - There is no usable redelivery count: `source/watermark.rs`.
//! - Batches lose their null flags and `ack_set`: `source/nulls.rs`, `source/permits.rs`.
//! - The runtime's shutdown can hang: `client/tasks.rs`.

mod acker;
mod broker;
mod client;
mod config;
pub mod driver;
mod entry_id;
mod error;
mod message;
mod publisher;
mod source;
mod topic;
mod topology;

pub use broker::{Pulsar, connect};
#[cfg(feature = "oauth")]
pub use config::oauth::OAuth2;
pub use config::{Compression, Config, SubscriptionType};
