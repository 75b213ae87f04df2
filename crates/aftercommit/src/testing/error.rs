//! The test service's error type.

use std::time::Duration;

use aftercommit_core::{PublishError, StoreError};
use aftercommit_inbox::driver::dead_letters::Incomplete;
use aftercommit_outbox::EventError;

use crate::ServiceError;

/// Why a call of a [`TestService`](super::TestService) failed. A handler's failure is an [`Outcome`](super::Outcome) instead.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TestError {
    /// The service failed to start, or failed later.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The service was shut down, or an earlier call has returned its error.
    #[error("the service has stopped; start another TestService")]
    Stopped,
    /// The timeout, and what was still pending.
    #[error("timed out after {0:?} waiting for {1}")]
    TimedOut(Duration, String),
    /// No consumer of this name receives the message.
    #[error(
        "the service has no consumer {0:?} that subscribes to this message; check its name and subscription"
    )]
    NotSubscribed(String),
    /// The service declares no recurring event of this name.
    #[error("the service has no recurring event {0:?}; check its name")]
    NotRecurring(String),
    /// The type of an event whose body does not match it, and the reason.
    #[error("failed to decode an event of type {0}: {1}")]
    Decode(&'static str, String),
    /// The value to deliver is not a valid event.
    #[error(transparent)]
    Event(#[from] EventError),
    /// The message could not be queued.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// A query failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The retries could not be made due.
    #[error(transparent)]
    Retries(#[from] Box<Incomplete>),
}
