//! The broker suite's fixture and its optional abilities.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use aftercommit_core::BoxError;

use super::sandbox::BrokerSandbox;

/// An optional feature of a broker or its fixture. Each test lists the ones it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Ability {
    /// The source preserves an [`Order`](aftercommit_core::Order).
    Order,
    /// Several processes can compete for the messages of one source.
    SharedSource,
    /// Several sources can each receive a copy of a message published to one destination.
    Copies,
    /// [`BrokerSandbox::cut`] and [`BrokerSandbox::lose`].
    Cut,
    /// [`BrokerSandbox::take_down`] and [`BrokerSandbox::bring_up`].
    Outage,
    /// [`BrokerSandbox::restart`]. Tests that need it run alone.
    Restart,
    /// [`BrokerSandbox::stall`] and [`BrokerSandbox::go_on`].
    Stall,
    /// A destination can exist but route to no queue ([`BrokerSandbox::unroutable`]).
    Unroutable,
    /// A destination can be missing ([`BrokerSandbox::missing`]).
    Missing,
    /// A destination can reject messages because it is full ([`BrokerSandbox::full`]).
    Full,
    /// The broker limits the message size ([`BrokerSandbox::too_large`]).
    SizeLimit,
    /// The broker distinguishes an absent body from an empty one.
    AbsentBody,
    /// The broker has native properties beyond the envelope ([`BrokerSandbox::native`]).
    NativeProperties,
    /// A header name can occur more than once.
    RepeatedHeaders,
    /// A source or dead-letter destination can already exist with conflicting settings ([`BrokerSandbox::occupy`]).
    OtherSettings,
    /// [`BrokerSandbox::remove`] for the source, which can then be declared again.
    RemovedSource,
    /// [`BrokerSandbox::remove`] for the dead-letter destination.
    RemovedDeadLetter,
    /// [`BrokerSandbox::remove`] for a route.
    RemovedRoute,
    /// A source can have a limit that drops messages ([`BrokerSandbox::limit`]).
    DroppingLimit,
    /// The broker keeps retries and dead letters ([`Broker::dead_letter`](aftercommit_core::Broker::dead_letter)).
    FailuresAtBroker,
}

impl Ability {
    /// Returns whether a test with these needs leaves publishes unanswered.
    ///
    /// Such a publish takes the whole publish timeout. A fixture should use a short timeout for these tests, and for
    /// all others one that a busy machine cannot exceed.
    #[must_use]
    pub fn silence_publishes(needs: &[Self]) -> bool {
        needs.iter().any(|need| matches!(need, Self::Stall | Self::Outage))
    }
}

/// The broker under test. Creates a [`BrokerSandbox`] for each test.
#[async_trait]
pub trait BrokerFixture: Send + Sync + 'static {
    /// The broker's name, as returned by [`Broker::product`](aftercommit_core::Broker::product).
    fn product(&self) -> &'static str;

    /// Creates an isolated sandbox for the test named `trial`, which uses the abilities in `needs`.
    /// Every fixture must implement it.
    ///
    /// Tests run in parallel. Use resource names that no other test or earlier run has used, and connections that can
    /// be cut without affecting another test, for example through a [`Proxy`](crate::proxy::Proxy).
    ///
    /// # Errors
    /// If the server is unavailable, which fails the test. The error should name the server and how to start it.
    ///
    /// # Cancel safety
    /// Cancelling may leave resources on the server.
    async fn sandbox(&self, trial: &str, needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError>;

    /// The abilities that this broker or fixture lacks, each with a reason. Tests that need one are reported as absent.
    fn absent(&self) -> Vec<(Ability, &'static str)> {
        Vec::new()
    }

    /// The timeout for one whole test, including the first start of the server.
    fn deadline(&self) -> Duration {
        Duration::from_secs(600)
    }
}
