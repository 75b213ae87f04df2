//! The service's error type.

use std::time::Duration;

use aftercommit_core::{BoxError, ConfigError, ConsumerName, StoreError, Subscription};
use aftercommit_inbox::ConsumerError;
use aftercommit_outbox::RelayError;

use crate::ConnectError;

/// The reason that a [`Service`](super::Service) failed to start or stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The tables could not be created or upgraded.
    #[error("failed to migrate the database")]
    Migrate(#[source] StoreError),
    /// The database failed its [startup check](aftercommit_inbox::InboxStore::check).
    #[error("the database cannot be used")]
    Check(#[source] StoreError),
    /// The broker's URL is invalid, or the broker refused the connection.
    #[error("failed to connect to the broker")]
    Connect(#[from] ConnectError),
    /// The same for the [previous broker](super::Service::previous_broker).
    #[error("failed to connect to the previous broker")]
    ConnectPrevious(#[source] ConnectError),
    /// A consumer could not be declared or started.
    #[error("failed to start the consumer {0}")]
    Start(ConsumerName, #[source] ConsumerError),
    /// A consumer failed while it ran or shut down.
    #[error("a consumer failed")]
    Consumer(#[from] ConsumerError),
    /// The relay failed.
    #[error("the relay failed")]
    Relay(#[from] RelayError),
    /// The endpoints could not be served on this address.
    #[error("failed to serve the endpoints on {0}")]
    Listen(String, #[source] BoxError),
    /// The application's server failed.
    #[error("the server failed")]
    Server(#[source] BoxError),
    /// The application's server was still running at its shutdown timeout.
    #[error(
        "the server did not stop within {0:?}, because a request was unfinished or it does not await ServiceHandle::stopping; \
         limit the duration of requests, or raise Service::server_shutdown_timeout"
    )]
    ServerShutdownTimedOut(Duration),
    /// The consumers could not be compared with the recorded deployment, or contradict it.
    #[error("failed to check the consumers against the recorded deployment")]
    Deployment(#[source] ConsumerError),
    /// A step of the `aftercommit` program failed.
    #[doc(hidden)]
    #[error("{error}")]
    Program {
        /// Its text includes its causes.
        error: BoxError,
        /// Whether a server is unavailable.
        is_retryable: bool,
    },
}

impl ServiceError {
    pub(super) fn starting<E: Into<ConsumerError>>(subscription: &Subscription) -> impl Fn(E) -> Self {
        |error| Self::Start(subscription.consumer.clone(), error.into())
    }

    /// Whether a restart may succeed without a configuration change.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Config(_) | Self::Listen(..) | Self::Server(_) => false,
            Self::Migrate(error) | Self::Check(error) => error.is_retryable(),
            Self::Connect(error) | Self::ConnectPrevious(error) => error.is_retryable(),
            Self::Start(_, error) | Self::Consumer(error) | Self::Deployment(error) => error.is_retryable(),
            Self::Relay(error) => error.is_retryable(),
            Self::ServerShutdownTimedOut(_) => true,
            Self::Program { is_retryable, .. } => *is_retryable,
        }
    }
}
