//! The consumer's error type.

use std::time::Duration;

use aftercommit_core::driver::Choice;
use aftercommit_core::{BrokerError, ConfigError, Finding, SourceError};

use crate::store::StoreError;

/// The reason that a consumer failed to start or stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumerError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The database is unavailable, misconfigured or not migrated.
    #[error("the database cannot be used")]
    Store(#[from] StoreError),
    /// The broker is unavailable or misconfigured.
    #[error("the broker cannot be used")]
    Broker(#[from] BrokerError),
    /// The broker's topology would break the delivery guarantee.
    #[error("the broker's settings break the delivery guarantee: {}", list(.0))]
    Topology(Vec<Finding>),
    /// A deployed consumer would take a default that changes what happens to its data.
    #[error("a deployed consumer does not take these defaults by itself: {}", numbered(.0))]
    Unstated(Vec<Choice>),
    /// The source failed and cannot recover by reconnecting.
    #[error("failed to receive from the broker")]
    Source(#[from] SourceError),
    /// A lane stopped unexpectedly, which is a bug in this crate. Its messages are redelivered.
    #[error("a lane stopped unexpectedly; restart the consumer and report this as a bug")]
    LaneEnded,
    /// Work in flight did not finish within the shutdown timeout. It continues until the process exits. Whatever it
    /// commits is not acknowledged, so it is redelivered and skipped as a duplicate.
    #[error("graceful shutdown timed out after {0:?} with work still in flight")]
    ShutdownTimedOut(Duration),
}

impl ConsumerError {
    /// Whether a later start may succeed without a configuration change.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Config(_) | Self::Topology(_) | Self::Unstated(_) => false,
            Self::Store(error) => error.is_retryable(),
            Self::Broker(error) => error.is_retryable(),
            Self::Source(_) | Self::LaneEnded | Self::ShutdownTimedOut(_) => true,
        }
    }
}

fn list(findings: &[Finding]) -> String {
    findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

fn numbered(choices: &[Choice]) -> String {
    let items = choices.iter().zip(1_u32..).map(|(choice, number)| format!("({number}) {choice}"));
    items.collect::<Vec<_>>().join(". ")
}
