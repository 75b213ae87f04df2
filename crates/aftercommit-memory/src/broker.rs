//! The [`Broker`] implementation.

pub(crate) mod control;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use aftercommit_core::driver::Progress;
use aftercommit_core::{
    Binding, Broker, BrokerError, Delay, Destination, Finding, History, Message, Outgoing, Publisher, Source,
    SourceState, Subscription,
};

use crate::config::{Distribution, Settings};
use crate::publisher::MemoryPublisher;
use crate::server::broken::Broken;
use crate::server::state::State;
use crate::server::{PRODUCT, Server};
use crate::source::MemorySource;
use crate::topology::{dead_letters, tier};

/// Creates an in-memory broker and connects to it.
///
/// # Errors
/// Never fails; the signature matches the other broker crates.
///
/// # Cancel safety
/// Cancel safe: it does not wait.
pub async fn connect(settings: Settings) -> Result<MemoryBroker, BrokerError> {
    Ok(MemoryBroker::with_settings(settings))
}

/// A connection to an in-memory broker.
///
/// Clones share the connection; [`connect`](Self::connect) opens another. The inherent methods let a test inspect the
/// broker and simulate operator actions and network failures.
#[derive(Clone, Debug)]
pub struct MemoryBroker {
    pub(crate) server: Arc<Server>,
    pub(crate) connection: u64,
}

impl Default for MemoryBroker {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryBroker {
    /// Creates an empty broker with default settings and connects to it.
    #[must_use]
    pub fn new() -> Self {
        Self::with_settings(Settings::default())
    }

    /// Creates an empty broker with the given settings and connects to it.
    #[must_use]
    pub fn with_settings(settings: Settings) -> Self {
        Self::with_distribution(settings, Distribution::Competing)
    }

    /// Like [`with_settings`](Self::with_settings), and also sets how each queue is distributed among its sources.
    #[must_use]
    pub fn with_distribution(settings: Settings, distribution: Distribution) -> Self {
        let mut state = State::new(settings, distribution);
        let connection = state.connect();
        Self { server: Arc::new(Server::new(state)), connection }
    }

    /// Opens another connection to the same broker.
    #[must_use]
    pub fn connect(&self) -> Self {
        let connection = self.server.update(State::connect);
        Self { server: Arc::clone(&self.server), connection }
    }

    /// Returns the connection's epoch, or an error if the broker is unavailable.
    async fn require_connection(&self) -> Result<u64, BrokerError> {
        if self.server.lock().is(Broken::OpenHangs) {
            return Ok(self.server.until(|state| state.connected(self.connection)).await);
        }
        let state = self.server.lock();
        state.connected(self.connection).ok_or_else(|| {
            let reason = "the broker is unavailable".to_owned();
            if state.is(Broken::AwayIsFinal) {
                return BrokerError::Denied { product: PRODUCT, address: PRODUCT.to_owned(), reason };
            }
            BrokerError::Unreachable { product: PRODUCT, address: PRODUCT.to_owned(), reason, source: None }
        })
    }

    /// With competing consumers, lag and progress are reported even during an outage.
    async fn require_connection_for_lag(&self) -> Result<(), BrokerError> {
        if self.server.lock().distribution != Distribution::Competing {
            self.require_connection().await?;
        }
        Ok(())
    }

    async fn open(&self, queue: &str, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.require_connection().await?;
        let prefetch = {
            let mut state = self.server.lock();
            if state.is(Broken::OpenDeclares) {
                state.queues.entry(queue.to_owned()).or_default();
            }
            state.require_queue(queue)?;
            if let Some(queue) = state.queues.get_mut(queue) {
                queue.is_ordered |= subscription.requires_order;
            }
            if state.is(Broken::OpenSettles)
                && let Some(queue) = state.queues.get_mut(queue)
                && let Some(first) = queue.first_ready()
            {
                queue.remove(first);
            }
            subscription.prefetch.unwrap_or(state.settings.prefetch)
        };
        let server = Arc::clone(&self.server);
        Ok(Box::new(MemorySource::open(server, self.connection, queue, prefetch.into())))
    }

    fn dead_letter_queue(&self, subscription: &Subscription) -> String {
        dead_letters(subscription, self.server.lock().is(Broken::DeadLettersMixed))
    }
}

#[async_trait]
impl Broker for MemoryBroker {
    fn product(&self) -> &'static str {
        PRODUCT
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.require_connection().await?;
        self.server.update(|state| state.declare(subscription))
    }

    async fn unbind(&self, subscription: &Subscription, binding: &Binding) -> Result<(), BrokerError> {
        self.require_connection().await?;
        self.server.update(|state| state.unbind(subscription, binding));
        Ok(())
    }

    async fn retire(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.require_connection().await?;
        self.server.update(|state| state.retire(subscription));
        Ok(())
    }

    async fn has_readers(&self, subscription: &Subscription) -> Result<Option<bool>, BrokerError> {
        self.require_connection().await?;
        let state = self.server.lock();
        let has_readers =
            state.queues.get(&subscription.source).is_some_and(|queue| !queue.members.is_empty());
        Ok(Some(has_readers && !state.is(Broken::ReadersHidden)))
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.require_connection().await?;
        let findings = self.server.lock().check(subscription);
        if self.server.lock().is(Broken::CheckDeclares) {
            // Anything that cannot be declared is already among the findings.
            let _ = self.server.update(|state| state.declare(subscription));
        }
        Ok(findings)
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        self.require_connection().await?;
        let exists = self.server.lock().queues.contains_key(&subscription.source);
        Ok(if exists { SourceState::Present } else { SourceState::Missing })
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.open(&subscription.source, subscription).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        let epoch = self.require_connection().await?;
        Ok(Box::new(MemoryPublisher::new(Arc::clone(&self.server), self.connection, epoch)))
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        let state = self.server.lock();
        let everybody = subscription.bindings.first().filter(|_| state.is(Broken::AgainToEverybody));
        // The default exchange routes to the queue named by the routing key.
        let to = match (state.settings.delay, everybody) {
            (_, Some(binding)) if after.is_zero() => {
                Destination::new(&binding.from).with_routing_key(&binding.key)
            }
            _ if after.is_zero() && state.distribution.is_partitioned() => {
                Destination::new("").with_routing_key(tier(subscription, after))
            }
            _ if after.is_zero() => Destination::new("").with_routing_key(&*subscription.source),
            (Delay::Held { .. }, _) => Destination::new("").with_routing_key(tier(subscription, after)),
            // The queue delays released messages itself, so there are no tiers.
            _ => return None,
        };
        Some(Outgoing::new(to, message))
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        Destination::new("").with_routing_key(self.dead_letter_queue(subscription))
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.open(&self.dead_letter_queue(subscription), subscription).await
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        self.require_connection_for_lag().await?;
        self.server.lock().lag(&subscription.source)
    }

    async fn progress(&self, subscription: &Subscription) -> Result<Progress, BrokerError> {
        self.require_connection_for_lag().await?;
        self.server.lock().progress(&subscription.source)
    }

    async fn replay_window(&self, _: &Subscription) -> Result<Option<Duration>, BrokerError> {
        Ok(Some(Duration::ZERO))
    }

    async fn history(&self, _: &Subscription) -> Result<History, BrokerError> {
        Ok(History::None)
    }
}
