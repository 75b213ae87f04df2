//! Configures a relay.

mod broker_probe;
mod handover_check;
pub(crate) mod health;
mod heartbeat;
mod maintenance;
pub(crate) mod occurrences;
pub(crate) mod other_relays;
pub(crate) mod retrying_store;
mod routes;
pub(crate) mod running;
pub(crate) mod settings;
mod start;
mod takeover;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::target::DestinationLimit;
use aftercommit_core::{Broker, Subscription};

use crate::error::RelayError;
use crate::lane::failed::{Failed, OnFailed};
use crate::order::Orders;
use crate::recurring::Recurring;
use crate::relay::running::Running;
use crate::relay::settings::Settings;
use crate::store::OutboxStore;

/// Publishes the events of an outbox to a broker.
///
/// The relay claims events in a short transaction, publishes them outside it, and marks each as published once the
/// broker confirms it. After a crash, unmarked events are resent with the same id. Any number of relays can share an
/// outbox. Each event is published by one of them, so those on different brokers need [different destinations](Self::only_destinations),
/// and a relay refuses to start otherwise.
///
/// ```
/// # use std::sync::Arc;
/// # use aftercommit_core::Broker;
/// # use aftercommit_outbox::{OutboxStore, Relay, RelayError};
/// async fn relay(outbox: impl OutboxStore, broker: Arc<dyn Broker>) -> Result<(), RelayError> {
///     let relay = Relay::new(outbox).on_failed(|event| eprintln!("{} failed: {}", event.event_id, event.error));
///     let shutdown = std::future::pending(); // or a signal handler
///     relay.run(broker, shutdown).await
/// }
/// ```
pub struct Relay<S: OutboxStore> {
    pub(crate) store: Arc<S>,
    pub(crate) settings: Settings,
    consumers: Vec<Subscription>,
    on_failed: Option<OnFailed>,
    previous_broker: Option<Arc<dyn Broker>>,
}

/// Clones share the store. Start a clone to be able to repeat a failed start.
impl<S: OutboxStore> Clone for Relay<S> {
    fn clone(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            settings: self.settings.clone(),
            consumers: self.consumers.clone(),
            on_failed: self.on_failed.clone(),
            previous_broker: self.previous_broker.clone(),
        }
    }
}

impl<S: OutboxStore> std::fmt::Debug for Relay<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Relay")
            .field("store", &self.store.product())
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl<S: OutboxStore> Relay<S> {
    /// Creates a relay with default settings.
    #[must_use]
    pub fn new(store: S) -> Self {
        Self {
            store: Arc::new(store),
            settings: Settings::default(),
            consumers: Vec::new(),
            on_failed: None,
            previous_broker: None,
        }
    }

    /// Sets the number of lanes that claim events concurrently. Default: 2, so that one publishes while the other
    /// records its results. The connection pool needs four connections more than this.
    #[must_use]
    pub const fn lanes(mut self, lanes: usize) -> Self {
        self.settings.lanes = lanes;
        self
    }

    /// Sets the maximum number of events per claim. Default: 2000. A claim also stops at 8 MiB.
    ///
    /// Claims start at 200 events, and double while they are full and quickly confirmed.
    #[must_use]
    pub const fn batch(mut self, events: usize) -> Self {
        self.settings.batch = events;
        self
    }

    /// Sets the maximum number of unconfirmed publishes across all lanes. Default: 200.
    ///
    /// Retries and stalled destinations each have a separate limit of the same size. A publish frees its slot after 5
    /// s.
    #[must_use]
    pub const fn in_flight(mut self, publishes: usize) -> Self {
        self.settings.in_flight = publishes;
        self
    }

    /// Sets the publish timeout, after which an event counts as unanswered and is resent. Default: 30 s.
    #[must_use]
    pub const fn publish_within(mut self, time: Duration) -> Self {
        self.settings.publish_timeout = time;
        self
    }

    /// Sets how long claimed events stay reserved without a renewal, and so how long they wait if this process freezes. Default: 10 s.
    /// Must be at least 3 s. The relay renews the lease however long a publish takes.
    #[must_use]
    pub const fn lease(mut self, time: Duration) -> Self {
        self.settings.lease = time;
        self
    }

    /// Sets how many refusals mark an event as failed. Default: 20, over about an hour.
    ///
    /// Timeouts and outages do not count. A permanent refusal fails the event immediately.
    #[must_use]
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.settings.attempts = attempts;
        self
    }

    /// Sets the backoff for refused events: `first`, doubling up to `longest`, less up to 50% jitter. Default: 1 s and
    /// 5 min.
    #[must_use]
    pub const fn delays(mut self, first: Duration, longest: Duration) -> Self {
        self.settings.first_delay = first;
        self.settings.max_delay = longest;
        self
    }

    /// Sets the order in which an aggregate's events are published. Default: [`Order::Strict`](crate::Order::Strict).
    #[must_use]
    pub fn order(mut self, orders: Orders) -> Self {
        self.settings.orders = self.settings.orders.updated(orders);
        self
    }

    /// Sets a fixed poll interval, which bounds how long the relay takes to find a new event that does not
    /// [wake](OutboxStore::wake_relays) it.
    ///
    /// By default, the interval is 5 ms after an event, and grows to 250 ms while the outbox is idle.
    #[must_use]
    pub const fn poll_every(mut self, time: Duration) -> Self {
        self.settings.poll_every = time;
        self.settings.follows_traffic = false;
        self
    }

    /// Sets how often the relay measures the backlog, prunes old events and checks [required](Self::require_route)
    /// consumers. While a missing route pauses publishing, the routes are checked at least every 2 s. Default: 15 s.
    #[must_use]
    pub const fn check_every(mut self, time: Duration) -> Self {
        self.settings.check_every = time;
        self
    }

    /// Sets how long published events are kept; `None` keeps them for ever. Default: 7 days. Other events are never
    /// pruned, nor are those that a [required](Self::require_route) consumer may need again.
    #[must_use]
    pub const fn keep_published(mut self, time: Option<Duration>) -> Self {
        self.settings.retention = time;
        self
    }

    /// Returns how long [published events are kept](Self::keep_published), and so can be published again. `None` means for ever.
    #[must_use]
    pub const fn published_retention(&self) -> Option<Duration> {
        self.settings.retention
    }

    /// Sets how long a graceful shutdown waits for events in flight. Default: 45 s.
    #[must_use]
    pub const fn shutdown_timeout(mut self, time: Duration) -> Self {
        self.settings.shutdown_timeout = time;
        self
    }

    /// Requires that events reach this consumer, since a confirmation proves only that some queue has an event.
    ///
    /// Its queue and bindings are checked at startup, [periodically](Self::check_every) and at shutdown. Until they are verified,
    /// and while any is missing, nothing is published and the `routes` signal gives the reason. Once they are back, all events that
    /// were published since the last good check are published again, by this relay or another. A route that disappears and returns
    /// between two checks is not noticed.
    ///
    /// The consumers that the outbox's database has recorded are required without this call. Call it once for each consumer of
    /// another database, and with the same consumers on every relay of the outbox.
    #[must_use]
    pub fn require_route(mut self, mut consumer: Subscription) -> Self {
        // A source that cannot keep the order still receives every event, so that must not pause the relay.
        consumer.requires_order = false;
        self.consumers.push(consumer);
        self
    }

    /// Declares that the events for this exchange or topic need no subscriber. One that the broker reports as unroutable is
    /// marked as published instead of being retried, so it does not block its aggregate. A missing exchange is still refused.
    ///
    /// ```
    /// # use aftercommit_outbox::{OutboxStore, Relay};
    /// # fn example(outbox: impl OutboxStore) {
    /// let relay = Relay::new(outbox).allow_unroutable("audit.events").allow_unroutable_type("order.noted");
    /// # }
    /// ```
    #[must_use]
    pub fn allow_unroutable(mut self, destination: impl Into<String>) -> Self {
        self.settings.allowed_unroutable.destinations.insert(destination.into());
        self
    }

    /// Like [`allow_unroutable`](Self::allow_unroutable), for the events of this type to any destination.
    #[must_use]
    pub fn allow_unroutable_type(mut self, event_type: impl Into<String>) -> Self {
        self.settings.allowed_unroutable.event_types.insert(event_type.into());
        self
    }

    /// Publishes only the events for these exchanges or topics, as the outbox names them. Other relays must publish the rest. A
    /// relay with a second limit refuses to start.
    ///
    /// ```
    /// # use aftercommit_outbox::{OutboxStore, Relay};
    /// # fn example(outbox: impl OutboxStore + Clone) {
    /// let to_kafka = Relay::new(outbox.clone()).only_destinations(["orders"]);
    /// let to_rabbitmq = Relay::new(outbox).except_destinations(["orders"]);
    /// # }
    /// ```
    #[must_use]
    pub fn only_destinations(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings.limit_to(DestinationLimit::Only(names.into_iter().map(Into::into).collect()));
        self
    }

    /// Like [`only_destinations`](Self::only_destinations), for all exchanges or topics but these.
    #[must_use]
    pub fn except_destinations(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings.limit_to(DestinationLimit::Except(names.into_iter().map(Into::into).collect()));
        self
    }

    /// Puts a prefix, such as `staging.`, before each event's exchange or topic when it is published, and gives it to the
    /// [required](Self::require_route) consumers. The outbox and the relay's other settings have the names without it.
    #[must_use]
    pub fn topic_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.settings.topic_prefix = prefix.into();
        self
    }

    /// Adds a recurring event, whose occurrences it appends to the outbox. A relay with two of one name refuses to start.
    ///
    /// An edited one takes effect when no running relay declares the earlier definition any more.
    #[must_use]
    pub fn recurring(mut self, recurring: Recurring) -> Self {
        self.settings.recurring.push(recurring);
        self
    }

    /// Adds a callback for each failed event, called after the failure is recorded. It must not block.
    #[must_use]
    pub fn on_failed(mut self, callback: impl Fn(&Failed) + Send + Sync + 'static) -> Self {
        let earlier = self.on_failed.take();
        self.on_failed = Some(Arc::new(move |event| {
            if let Some(earlier) = &earlier {
                earlier(event);
            }
            callback(event);
        }));
        self
    }

    /// Names the PostgreSQL broker that this outbox was published to before. The relay then starts only once that is
    /// [closed](aftercommit_core::driver::handover), and until then fails with the retryable [`RelayError::OtherBroker`].
    #[must_use]
    pub fn previous_broker(mut self, broker: Arc<dyn Broker>) -> Self {
        self.previous_broker = Some(broker);
        self
    }

    /// Checks the settings, database and broker, and starts the relay in the background.
    ///
    /// # Errors
    /// [`RelayError`] if a setting is invalid, or the database or broker is unusable. Nothing was claimed.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is claimed before it returns.
    pub async fn start(self, broker: Arc<dyn Broker>) -> Result<Running, RelayError> {
        let Self { store, settings, consumers, on_failed, previous_broker } = self;
        start::spawn(store, broker, previous_broker, settings, consumers, on_failed).await
    }

    /// Runs the relay until `until` completes, then shuts down gracefully: stops claiming and finishes events in
    /// flight.
    ///
    /// # Errors
    /// [`RelayError`] if startup fails, a lane panics or the shutdown times out.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn run(
        self,
        broker: Arc<dyn Broker>,
        until: impl Future<Output = ()> + Send,
    ) -> Result<(), RelayError> {
        let mut until = pin!(until);
        let mut start = pin!(self.start(broker));
        // Polled during the startup too, because a signal is lost until its future has been polled.
        tokio::select! {
            biased;
            () = &mut until => start.await?.until(async {}).await,
            running = &mut start => running?.until(until).await,
        }
    }
}
