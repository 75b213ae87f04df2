//! The environment of one broker test.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use async_trait::async_trait;

use aftercommit_core::{BoxError, Broker, Destination, Headers, Hint, Message, Settlement, Subscription};

/// The message counts of a source, as reported by the broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Messages waiting for delivery.
    pub ready: u64,
    /// Messages delivered but not settled.
    pub unsettled: u64,
}

impl Depth {
    /// The sum of both counts.
    #[must_use]
    pub const fn total(self) -> u64 {
        self.ready + self.unsettled
    }
}

/// A part of a subscription's topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The queue, topic or table that the consumer reads.
    Source,
    /// The consumer's dead-letter destination.
    DeadLetter,
    /// The routes into the source.
    Route,
}

/// The environment of one test: connects to the broker, inspects it and injects failures.
///
/// Only [`connect`](Self::connect), [`subscription`](Self::subscription), [`destination`](Self::destination) and
/// [`depth`](Self::depth) are required. Methods that belong to an [`Ability`](super::Ability) fail by default:
/// implement them, or list the ability in [`BrokerFixture::absent`](super::BrokerFixture::absent) and they are never
/// called.
///
/// # Errors
/// A method returns an error if it cannot perform its operation, which fails the test.
///
/// # Cancel safety
/// `connect`, `depth` and `pass` must be cancel safe. The others may take effect even if cancelled, and may leave
/// resources on the server or leave it stopped.
#[async_trait]
pub trait BrokerSandbox: Send + Sync {
    /// Opens a new connection that is subject to [`cut`](Self::cut), [`stall`](Self::stall) and
    /// [`take_down`](Self::take_down).
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError>;

    /// Returns an undeclared subscription of `consumer` to the [`destination`](Self::destination) of `topic`. Two
    /// consumers of one topic get separate sources.
    ///
    /// # Errors
    /// If a name is invalid.
    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError>;

    /// The destination that publishes to `topic`.
    fn destination(&self, topic: &str) -> Destination;

    /// Reads the depth of the subscription's source, bypassing the client under test.
    ///
    /// The counts must be current, not cached statistics. Must return an error if the source does not exist.
    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError>;

    /// Removes the test's resources. Called after the test body, whether it passed or failed.
    async fn tear_down(&self) -> Result<(), BoxError> {
        Ok(())
    }

    /// The current time on the sandbox's clock. Default: real time.
    fn now(&self) -> Duration {
        static START: OnceLock<Instant> = OnceLock::new();
        START.get_or_init(Instant::now).elapsed()
    }

    /// Advances the sandbox's clock by `time`. Default: sleeps.
    async fn pass(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// How long a test waits before concluding that no message will arrive.
    fn quiet(&self) -> Duration {
        Duration::from_millis(500)
    }

    /// How long a test waits for an expected event. Must cover a server restart and a reconnect.
    fn patience(&self) -> Duration {
        Duration::from_secs(240)
    }

    /// The delay that tests pass to [`Redelivery::After`](aftercommit_core::Redelivery). Must be long enough to
    /// measure, and for another message to arrive in the meantime on a busy machine.
    fn delay(&self) -> Duration {
        Duration::from_secs(5)
    }

    /// How the broker records settlements. Must match the source's capabilities.
    fn settlement(&self) -> Settlement {
        Settlement::Each
    }

    /// How many messages the client library may buffer beyond `prefetch`.
    fn ahead(&self, prefetch: u64) -> u64 {
        let _ = prefetch;
        0
    }

    /// Whether the broker refuses a message without a key. The inbox tests that need order then give every message one.
    fn requires_keys(&self) -> bool {
        false
    }

    /// How reliably the broker flags redeliveries. Must match the source's capabilities.
    fn hint(&self) -> Hint {
        Hint::Always
    }

    /// The totals that [`depth`](Self::depth) may report with `open` unsettled and `settled` settled messages. A broker
    /// that stores only an offset still counts a settled message that follows an unsettled one.
    fn left(&self, open: u64, settled: u64) -> std::ops::RangeInclusive<u64> {
        match self.settlement() {
            Settlement::UpTo if open > 0 => open..=open + settled,
            _ => open..=open,
        }
    }

    /// The publish timeout that this sandbox's connections are configured with.
    fn publish_deadline(&self) -> Duration {
        Duration::from_secs(10)
    }

    /// Returns `sent` as the broker delivers it, after the documented mapping of anything its wire format cannot
    /// represent (see [`as_text`](super::as_text)). Default: unchanged.
    fn expected(&self, sent: &Message) -> Message {
        sent.clone()
    }

    /// Sample native properties that survive a round trip through the broker.
    fn native(&self) -> Headers {
        Headers::new()
    }

    /// A body size in bytes that the broker rejects.
    fn too_large(&self) -> usize {
        usize::MAX
    }

    /// A destination that does not exist.
    fn missing(&self) -> Destination {
        Destination::new("aftercommit-missing")
    }

    /// Creates a destination that routes to no queue.
    async fn unroutable(&self) -> Result<Destination, BoxError> {
        Err(cannot("create an unroutable destination"))
    }

    /// Creates a destination that rejects every message because it is full.
    async fn full(&self) -> Result<Destination, BoxError> {
        Err(cannot("create a full destination"))
    }

    /// Abruptly closes every connection of this sandbox. New connections are accepted immediately.
    async fn cut(&self) -> Result<(), BoxError> {
        Err(cannot("cut connections"))
    }

    /// Ends the connection, lease or assignment that this sandbox's deliveries depend on, so that everything unsettled is
    /// redelivered. This includes consumers that died during [`take_down`](Self::take_down). Default:
    /// [`cut`](Self::cut).
    async fn lose(&self) -> Result<(), BoxError> {
        self.cut().await
    }

    /// Cuts every connection of this sandbox and refuses new ones until [`bring_up`](Self::bring_up).
    async fn take_down(&self) -> Result<(), BoxError> {
        Err(cannot("take the broker down"))
    }

    /// Accepts connections again after [`take_down`](Self::take_down).
    async fn bring_up(&self) -> Result<(), BoxError> {
        Err(cannot("bring the broker up"))
    }

    /// Restarts the server and waits until it is available.
    async fn restart(&self) -> Result<(), BoxError> {
        Err(cannot("restart the server"))
    }

    /// Withholds responses from publishers, keeping connections open, until [`go_on`](Self::go_on).
    async fn stall(&self) -> Result<(), BoxError> {
        Err(cannot("stall publishers"))
    }

    /// Resumes responses after [`stall`](Self::stall).
    async fn go_on(&self) -> Result<(), BoxError> {
        Err(cannot("resume publishers"))
    }

    /// Deletes part of a declared subscription's topology, as an operator might by mistake.
    async fn remove(&self, part: Part, subscription: &Subscription) -> Result<(), BoxError> {
        let _ = subscription;
        Err(cannot(&format!("remove the {part:?}")))
    }

    /// Creates the subscription's source or dead-letter destination with settings that conflict with [`Broker::declare`].
    async fn occupy(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let _ = subscription;
        Err(cannot("create a source with conflicting settings"))
    }

    /// Sets a limit that drops messages on a declared source.
    async fn limit(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let _ = subscription;
        Err(cannot("limit a source"))
    }

    /// Expires the leases of dead consumers. Default: does nothing, for a broker that detects closed connections.
    async fn expire_leases(&self) -> Result<(), BoxError> {
        Ok(())
    }

    /// Whether the source saves a message from the [delivery limit](Self::limit_deliveries) by moving it behind newer ones.
    /// Default: `false`.
    fn reorders_at_delivery_limit(&self) -> bool {
        false
    }

    /// Makes the broker drop a message that is redelivered more than twice from the subscription's source or dead
    /// letters. Default: does nothing, for a broker without a delivery limit.
    async fn limit_deliveries(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let _ = subscription;
        Ok(())
    }

    /// Raises the size limit of the subscription's source before it is declared, and returns a body size that the
    /// source then accepts. Default: changes nothing, for a broker with one limit for all destinations.
    async fn allow_large_messages(&self, subscription: &Subscription) -> Result<usize, BoxError> {
        let _ = subscription;
        Ok(self.too_large().saturating_sub(8 << 10).min(4 << 20))
    }
}

impl dyn BrokerSandbox + '_ {
    /// Returns a [subscription](BrokerSandbox::subscription) with failures at the broker. It stays unordered if a test moves them.
    pub(crate) fn at_broker(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        Ok(self.subscription(consumer, topic)?.unordered().failures_at_broker())
    }
}

fn cannot(what: &str) -> BoxError {
    format!("this sandbox cannot {what}: implement the method or declare the ability absent").into()
}
