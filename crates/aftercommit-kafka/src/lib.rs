#![doc = include_str!("../README.md")]
//!
//! # Design
//!
//! Kafka acknowledges positions, not messages, so the source does the bookkeeping that librdkafka leaves to its caller. Under
//! `src/source/`:
//!
//! - `buffer.rs` holds unsettled deliveries between the client's threads and `recv`.
//! - `partition/` tracks one assignment's offsets and reservation. It does no I/O, and is tested against models.
//! - `fetch/` has the per-partition queues and read-ahead, and detects unreadable partitions and deleted records.
//! - `group/` has the membership, threads, rebalances and commits.

mod acker;
mod broker;
mod client;
mod config;
mod dead_letters;
mod error;
mod message;
mod publisher;
mod source;
mod topology;

pub use broker::{Kafka, connect};
#[cfg(feature = "oauth")]
pub use config::oauth::OAuthToken;
pub use config::{Assignor, Compression, Config, Sasl, Start};

/// The client settings, for aftercommit's own lab. **This module is exempt from semver.**
pub mod driver {
    pub use crate::client::base as client_config;
    pub use crate::config::properties::setting;

    /// Checks the settings as `connect` does. Call it before creating a client from [`client_config`].
    ///
    /// # Errors
    /// [`ConfigError`](aftercommit_core::ConfigError) if settings conflict, or would send a secret unencrypted.
    pub fn check_config(config: &crate::Config) -> Result<(), aftercommit_core::ConfigError> {
        config.check()
    }
}
