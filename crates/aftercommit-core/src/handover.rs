//! Leaving the PostgreSQL broker for another one.
//!
//! The order of messages survives a move only if all of them on the old broker precede those on the new one. The old broker is
//! therefore closed to publishers before any process uses the new one.

use async_trait::async_trait;

use crate::broker::BrokerError;

/// The [kind of broker](crate::Broker::product) that has a [`Handover`]. Its consumers and relays start on no other broker without one.
pub const BROKER: &str = "pgqueue";

/// Closes a broker to publishers; see [`Broker::handover`](crate::Broker::handover).
#[async_trait]
pub trait Handover: Send + Sync {
    /// Records that the consumers of these queues have their sources on the new broker. Closes this broker once that is recorded for
    /// all its queues and it has no publisher. The record expires, so repeat the call until it returns `None`.
    ///
    /// Returns what keeps the broker open, or `None` if it is closed.
    ///
    /// # Errors
    /// [`BrokerError`] if the broker is unavailable. It may have been closed.
    ///
    /// # Cancel safety
    /// If cancelled, the broker may have been closed.
    async fn close(&self, queues: &[&str]) -> Result<Option<String>, BrokerError>;
}
