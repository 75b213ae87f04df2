//! [`Service`] runs a process's consumers, relay and endpoints with the defaults that every consumer has.

mod choices;
pub(crate) mod defaults;
mod deliverable;
mod error;
mod handle;
mod probe;
pub(crate) mod program;
mod relay;
mod retry;
mod run;
mod start;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxFuture, Broker, RouteSummary, Secret, Subscription};
use aftercommit_inbox::driver::IntoConsumer;
use aftercommit_inbox::driver::store::IntoInbox;
use aftercommit_inbox::retention::REPUBLISHING_TIME;
use aftercommit_inbox::{Consumer, InboxStore};
use aftercommit_outbox::driver::HasOutbox;
use aftercommit_outbox::{Recurring, Relay};

pub use self::error::ServiceError;
pub use self::handle::ServiceHandle;
use self::program::ConsumerFactory;
use self::relay::AnyRelay;
use self::retry::Retry;
use crate::connect::{ConnectError, product_of};
#[cfg(feature = "endpoints")]
use crate::endpoints::{Endpoints, InstallError};

/// The consumers, relay and endpoints of a process, on one database and one broker.
///
/// It migrates the database and declares the subscriptions. Its consumers keep each key's order, keep failures in the database, have a
/// circuit breaker, and prune the inbox where that is safe. It waits for an unavailable broker, and shuts down gracefully on SIGTERM or SIGINT.
///
/// ```no_run
/// # use aftercommit::inbox::InboxStore;
/// use aftercommit::{Router, Service, Subscription};
///
/// # async fn example<S>(store: S, router: Router<S>) -> Result<(), Box<dyn std::error::Error>>
/// # where S: InboxStore + Clone + aftercommit::outbox::driver::HasOutbox {
/// let orders = Subscription::topic("shipping", "orders")?;
/// Service::new(store, "amqp://localhost").consumer(orders, router).relay().run().await?;
/// # Ok(()) }
/// ```
#[must_use = "a service does nothing until `run` or `run_with` is awaited"]
#[non_exhaustive]
pub struct Service<S: InboxStore> {
    pub(crate) parts: Parts<S>,
    /// Without any, it shuts down at a signal.
    pub(crate) shutdown_triggers: Vec<BoxFuture<'static, ()>>,
    server_shutdown_timeout: Duration,
    #[cfg(feature = "endpoints")]
    pub(crate) addresses: Vec<String>,
}

/// What a service starts, and how.
pub(crate) struct Parts<S: InboxStore> {
    pub(crate) store: S,
    pub(crate) broker: BrokerSource,
    pub(crate) previous_broker: Option<Secret>,
    pub(crate) consumers: Vec<Member<S>>,
    pub(crate) relay: Option<Box<dyn AnyRelay>>,
    handle: ServiceHandle,
    retry: Retry,
    /// Whether it tests the server that it does not use while it is idle.
    has_probes: bool,
    concurrent_starts: usize,
    migrates: bool,
    declares: bool,
    /// `None` if it is left to the default.
    prunes: Option<bool>,
    /// For how long an event can be published again.
    republishing: Duration,
    /// `None` leaves it to the subscriptions.
    stores_failures: Option<bool>,
    topic_prefix: String,
}

/// One consumer of a service.
pub(crate) struct Member<S: InboxStore> {
    /// They have the same consumer name.
    pub(crate) subscriptions: Vec<Subscription>,
    pub(crate) definition: Definition<S>,
}

impl<S: InboxStore> Member<S> {
    fn routes(&self) -> Vec<RouteSummary> {
        match &self.definition {
            Definition::Built(consumer) => consumer.routes(),
            Definition::Factory(factory) => factory.routes(),
        }
    }
}

pub(crate) enum Definition<S: InboxStore> {
    Built(Box<Consumer<S>>),
    Factory(Arc<dyn ConsumerFactory<S>>),
}

pub(crate) enum BrokerSource {
    Url(Secret),
    Connected(Arc<dyn Broker>),
}

impl BrokerSource {
    pub(crate) fn product(&self) -> Result<&'static str, ConnectError> {
        match self {
            Self::Url(url) => Ok(product_of(url.expose())?.name),
            Self::Connected(broker) => Ok(broker.product()),
        }
    }
}

pub(crate) struct Brokers {
    current: Arc<dyn Broker>,
    previous: Option<Arc<dyn Broker>>,
}

impl<S: InboxStore + Clone> Service<S> {
    /// Creates a service on the broker that the [URL](crate::connect) selects. Nothing connects until it [runs](Self::run).
    ///
    /// `store` is an inbox, such as `PgInbox`, or its outbox.
    pub fn new(store: impl IntoInbox<Inbox = S>, broker_url: impl Into<String>) -> Self {
        Self::on(store.into_inbox(), BrokerSource::Url(Secret::new(broker_url)))
    }

    /// Creates a service on a connected broker, for example one with settings that a URL cannot express.
    pub fn with_broker(store: impl IntoInbox<Inbox = S>, broker: Arc<dyn Broker>) -> Self {
        Self::on(store.into_inbox(), BrokerSource::Connected(broker))
    }

    fn on(store: S, broker: BrokerSource) -> Self {
        Self {
            parts: Parts {
                store,
                broker,
                previous_broker: None,
                consumers: Vec::new(),
                relay: None,
                handle: ServiceHandle::new(),
                retry: Retry::FOR_EVER,
                has_probes: false,
                concurrent_starts: 1,
                migrates: true,
                declares: true,
                prunes: None,
                republishing: REPUBLISHING_TIME,
                stores_failures: None,
                topic_prefix: String::new(),
            },
            shutdown_triggers: Vec::new(),
            server_shutdown_timeout: Duration::from_secs(30),
            #[cfg(feature = "endpoints")]
            addresses: Vec::new(),
        }
    }

    /// Adds a consumer. A [`Router`](crate::Router) or another [`Handler`](crate::Handler) handles each message in its own transaction,
    /// and a [`LeaseRouter`](crate::LeaseRouter) under a lease.
    pub fn consumer<K>(self, subscription: Subscription, handler: impl IntoConsumer<S, K>) -> Self {
        self.consumer_with(subscription, |store| handler.into_consumer(store))
    }

    /// Adds the consumer that `build` creates on this service's store, in any mode and with any settings. Its own retention or
    /// [pruning](Consumer::prune) replaces the service's.
    pub fn consumer_with(mut self, subscription: Subscription, build: impl FnOnce(S) -> Consumer<S>) -> Self {
        let consumer = build(self.parts.store.clone());
        let definition = Definition::Built(Box::new(consumer));
        self.parts.consumers.push(Member { subscriptions: vec![subscription], definition });
        self
    }

    /// Adds the relay of the store's outbox. It [requires](Relay::require_route) every consumer that the database has recorded.
    pub fn relay(self) -> Self
    where
        S: HasOutbox,
    {
        self.relay_with(|relay| relay)
    }

    /// Like [`relay`](Self::relay), with the settings that `configure` adds. A service has one relay, so a later call adds to its settings.
    pub fn relay_with(mut self, configure: impl FnOnce(Relay<S::Outbox>) -> Relay<S::Outbox>) -> Self
    where
        S: HasOutbox,
    {
        let earlier = self.parts.relay.take().and_then(|relay| <Box<dyn Any>>::downcast(relay).ok());
        let relay = configure(earlier.map_or_else(|| Relay::new(self.parts.store.outbox()), |relay| *relay));
        self.parts.republishing = relay.published_retention().unwrap_or(Duration::MAX).max(REPUBLISHING_TIME);
        self.parts.relay = Some(Box::new(relay));
        self
    }

    /// Adds a recurring event, and the [relay](Self::relay) that appends and publishes its occurrences.
    pub fn recurring(self, recurring: Recurring) -> Self
    where
        S: HasOutbox,
    {
        self.relay_with(|relay| relay.recurring(recurring))
    }

    /// Puts a prefix, such as `staging.`, before the topics and queues of its consumers, and before the topic of each event that its
    /// relay publishes. Environments with their own databases can then share a broker. Default: none.
    ///
    /// The outbox keeps the names without it, so every relay of that outbox needs the same [prefix](Relay::topic_prefix).
    pub fn topic_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.parts.topic_prefix = prefix.into();
        self
    }

    /// Moves the service from the PostgreSQL broker at this URL to its own broker, without losing or reordering a message.
    ///
    /// Its consumers stay on their old queues until every process has left that broker and the queues are empty. Their stored failures
    /// then follow them, and the consumers and the relay start on the new broker. It does nothing if both URLs name the same broker.
    pub fn previous_broker(mut self, url: impl Into<String>) -> Self {
        self.parts.previous_broker = Some(Secret::new(url));
        self
    }

    /// Whether it creates and upgrades aftercommit's tables, including those of a broker in PostgreSQL. Default: `true`.
    pub const fn migrate(mut self, is_enabled: bool) -> Self {
        self.parts.migrates = is_enabled;
        self
    }

    /// Whether it [declares](Broker::declare) its subscriptions, at startup and when a source [disappears](Consumer::declare_when_missing).
    /// Default: `true`.
    pub const fn declare(mut self, is_enabled: bool) -> Self {
        self.parts.declares = is_enabled;
        self
    }

    /// Whether it prunes the inbox of consumers without a [retention](Consumer::retention) of their own. Default: `true`.
    ///
    /// A record is kept for the source's [replay window](Broker::replay_window) plus 7 days, or plus the relay's
    /// [`keep_published`](Relay::keep_published) if that is longer. If either is unlimited or unknown, nothing is pruned.
    pub const fn prune(mut self, is_enabled: bool) -> Self {
        self.parts.prunes = Some(is_enabled);
        self
    }

    /// Whether all consumers keep their [failures in the database](Subscription::failures_in_database). With `false`, those whose
    /// subscription states nothing keep them [at the broker](Subscription::failures_at_broker). Default: each subscription decides.
    pub const fn failures_in_database(mut self, is_enabled: bool) -> Self {
        self.parts.stores_failures = Some(is_enabled);
        self
    }

    /// Shuts down when `trigger` or that of an earlier call completes, instead of on SIGTERM or SIGINT.
    pub fn shutdown_on(mut self, trigger: impl Future<Output = ()> + Send + 'static) -> Self {
        self.shutdown_triggers.push(Box::pin(trigger));
        self
    }

    /// How long a shutdown waits for the server of [`run_with`](Self::run_with). Default: 30 s.
    pub const fn server_shutdown_timeout(mut self, time: Duration) -> Self {
        self.server_shutdown_timeout = time;
        self
    }

    /// Returns a handle that wakes the relay, reports health, and begins or awaits the shutdown.
    #[must_use]
    pub fn handle(&self) -> ServiceHandle {
        self.parts.handle.clone()
    }

    /// Returns the [endpoints](crate::endpoints) for health and metrics, to be merged into the application's router.
    ///
    /// # Errors
    /// If the application has installed a metrics recorder. Use [`Endpoints::watch_service`] then.
    #[cfg(feature = "endpoints")]
    pub fn endpoints<T: Clone + Send + Sync + 'static>(&self) -> Result<axum::Router<T>, InstallError> {
        Ok(Endpoints::of_service(self.handle())?.router())
    }

    /// Serves the [endpoints](Self::endpoints) on their own address, such as `127.0.0.1:9464`, without authentication. Each call adds
    /// an address.
    #[cfg(feature = "endpoints")]
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.addresses.push(address.into());
        self
    }
}

impl<S: InboxStore> std::fmt::Debug for Service<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let subscriptions: Vec<_> = self.parts.consumers.iter().flat_map(|it| &it.subscriptions).collect();
        f.debug_struct("Service")
            .field("subscriptions", &subscriptions)
            .field("has_relay", &self.parts.relay.is_some())
            .finish_non_exhaustive()
    }
}
