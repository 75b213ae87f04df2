//! Relay errors.

use std::time::Duration;

use aftercommit_core::{BrokerError, ConfigError, StoreError};

/// Why a relay failed to start or stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RelayError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The database is unavailable or misconfigured.
    #[error("failed to use the outbox database")]
    Store(#[from] StoreError),
    /// The broker is unavailable or misconfigured.
    #[error("failed to use the broker")]
    Broker(#[from] BrokerError),
    /// A lane panicked, which is a bug. Its events are resent when their lease expires.
    #[error("a relay lane ended unexpectedly; restart the relay and report this as a bug")]
    LaneEnded,
    /// Events were still in flight at the shutdown timeout. They are resent when their lease expires.
    #[error(
        "shutdown timed out after {0:?} with events in flight; unconfirmed events are resent after their lease"
    )]
    ShutdownTimedOut(Duration),
    /// A move from or to PostgreSQL as the broker has not ended its use of the old broker.
    #[error("the relay cannot change its broker yet: {0}")]
    OtherBroker(String),
}

impl RelayError {
    /// Returns `true` if a restart may succeed without a configuration change.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Config(_) => false,
            Self::Store(error) => error.is_retryable(),
            Self::Broker(error) => error.is_retryable(),
            Self::LaneEnded | Self::ShutdownTimedOut(_) | Self::OtherBroker(_) => true,
        }
    }
}
