//! The broker suite's fixture and its optional abilities.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use aftercommit_core::BoxError;

use super::stage::Stage;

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
    /// [`Stage::cut`] and [`Stage::lose`].
    Cut,
    /// [`Stage::take_down`] and [`Stage::bring_up`].
    Outage,
    /// [`Stage::restart`]. Tests that need it run alone.
    Restart,
    /// [`Stage::stall`] and [`Stage::go_on`].
    Stall,
    /// A destination can exist but route to no queue ([`Stage::unroutable`]).
    Unroutable,
    /// A destination can be missing ([`Stage::missing`]).
    Missing,
    /// A destination can reject messages because it is full ([`Stage::full`]).
    Full,
    /// The broker limits the message size ([`Stage::too_large`]).
    SizeLimit,
    /// The broker distinguishes an absent body from an empty one.
    AbsentBody,
    /// The broker has native properties beyond the envelope ([`Stage::native`]).
    NativeProperties,
    /// A header name can occur more than once.
    RepeatedHeaders,
    /// A source or dead-letter destination can already exist with conflicting settings ([`Stage::occupy`]).
    OtherSettings,
    /// [`Stage::remove`] for the source, which can then be declared again.
    RemovedSource,
    /// [`Stage::remove`] for the dead-letter destination.
    RemovedDeadLetter,
    /// [`Stage::remove`] for a route.
    RemovedRoute,
    /// A source can have a limit that drops messages ([`Stage::limit`]).
    DroppingLimit,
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

/// The broker under test. Creates a [`Stage`] for each test.
#[async_trait]
pub trait BrokerFixture: Send + Sync + 'static {
    /// The broker's name, as returned by [`Broker::product`](aftercommit_core::Broker::product).
    fn product(&self) -> &'static str;

    /// Creates an isolated stage for the test named `trial`, which uses the abilities in `needs`.
    ///
    /// Tests run in parallel. Use resource names that no other test or earlier run has used, and connections that can
    /// be cut without affecting another test, for example through a [`Proxy`](crate::proxy::Proxy).
    ///
    /// # Errors
    /// If the server is unavailable, which fails the test. The error should name the server and how to start it.
    ///
    /// # Cancel safety
    /// Cancelling may leave resources on the server.
    async fn stage(&self, trial: &str, needs: &[Ability]) -> Result<Arc<dyn Stage>, BoxError>;

    /// The abilities that this broker or fixture lacks, each with a reason. Tests that need one are reported as absent.
    fn absent(&self) -> Vec<(Ability, &'static str)> {
        Vec::new()
    }

    /// The timeout for one whole test, including the first start of the server.
    fn deadline(&self) -> Duration {
        Duration::from_secs(600)
    }
}
