//! What [`Relay::on_failed`](crate::Relay::on_failed) receives.

use std::sync::Arc;

use aftercommit_core::Destination;

/// An event that the relay stopped retrying. It stays in the outbox. See [`Relay::on_failed`](crate::Relay::on_failed).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failed {
    /// The event id.
    pub event_id: String,
    /// The intended destination.
    pub destination: Destination,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The last error, or the start of a long one.
    pub error: String,
}

pub(crate) type OnFailed = Arc<dyn Fn(&Failed) + Send + Sync>;
