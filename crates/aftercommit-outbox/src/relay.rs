//! A relay: store and settings, ready to be started on any product.

mod maintenance;
pub(crate) mod retrying_store;
mod routes;
pub(crate) mod running;
pub(crate) mod settings;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Signal, Subscription, chain};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::RelayError;
use crate::lane::batch::InFlightBatches;
use crate::lane::record::{Failed, OnFailed};
use crate::lane::scan::{RescanSignal, ScanWindow};
use crate::lane::stalled::StalledLane;
use crate::lane::{Lane, LaneKind};
use crate::metrics::Metrics;
use crate::order::Orders;
use crate::relay::maintenance::Maintenance;
use crate::relay::retrying_store::RetryingStore;
use crate::relay::routes::RouteCheck;
use crate::relay::running::Running;
use crate::relay::settings::Settings;
use crate::sender::Sender;
use crate::store::OutboxStore;

/// Sends the events of an outbox to a broker.
///
/// The order of things, for every product and every database: claim in a transaction of its own, publish outside of it, wait
/// for the positive answer, mark as published. A crash anywhere leaves an event that is sent again, with the same id. Any
/// number of relays may run on one outbox.
pub struct Relay<S: OutboxStore> {
    store: Arc<S>,
    settings: Settings,
    consumers: Vec<Subscription>,
    on_failed: Option<OnFailed>,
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
    /// A relay for an outbox.
    #[must_use]
    pub fn new(store: S) -> Self {
        Self { store: Arc::new(store), settings: Settings::default(), consumers: Vec::new(), on_failed: None }
    }

    /// How many claims are under way side by side. Default: 2, so that the broker has something to do while the database
    /// writes down what it answered. A pool needs four connections more than this.
    #[must_use]
    pub const fn lanes(mut self, lanes: usize) -> Self {
        self.settings.lanes = lanes;
        self
    }

    /// The most events of one claim. Default: 200. Fewer are claimed where their payloads have more than 8 MiB together.
    #[must_use]
    pub const fn batch(mut self, events: usize) -> Self {
        self.settings.batch = events;
        self
    }

    /// The most publishes that wait for their answers at once, those of all lanes together, and as many for events that were
    /// refused before, and for silent destinations. One that has waited for 5 s makes room for another. Default: 200.
    #[must_use]
    pub const fn in_flight(mut self, publishes: usize) -> Self {
        self.settings.in_flight = publishes;
        self
    }

    /// How long a publish may take. Default: 30 s. It then counts as unanswered.
    #[must_use]
    pub const fn publish_within(mut self, time: Duration) -> Self {
        self.settings.publish_timeout = time;
        self
    }

    /// How long claimed events are nobody else's. Default: 60 s. So long they wait when this process dies. Must cover a
    /// publish and 10 s more.
    #[must_use]
    pub const fn lease(mut self, time: Duration) -> Self {
        self.settings.lease = time;
        self
    }

    /// How often an event may be refused before it has failed. Default: 20, over about an hour. Silence and outages do not
    /// count, and what the broker will never take has failed at once.
    #[must_use]
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.settings.attempts = attempts;
        self
    }

    /// How long a refused event waits: `first`, then twice as long each time up to `longest`, less up to a half by chance.
    /// Default: 1 s and 5 min.
    #[must_use]
    pub const fn delays(mut self, first: Duration, longest: Duration) -> Self {
        self.settings.first_delay = first;
        self.settings.max_delay = longest;
        self
    }

    /// In which order the events of one aggregate leave. Default: strictly by their sequence.
    #[must_use]
    pub fn order(mut self, orders: Orders) -> Self {
        self.settings.orders = orders;
        self
    }

    /// How often the outbox is asked while nothing is due. Default: 250 ms. The latest that an event leaves after its commit.
    #[must_use]
    pub const fn poll_every(mut self, time: Duration) -> Self {
        self.settings.poll_every = time;
        self
    }

    /// How often the backlog is counted, old events are deleted and the way to [named](Self::reaching) consumers is checked.
    /// Default: 15 s.
    #[must_use]
    pub const fn check_every(mut self, time: Duration) -> Self {
        self.settings.check_every = time;
        self
    }

    /// How long published events are kept; `None`: for ever. Default: 7 days. No others are ever deleted.
    #[must_use]
    pub const fn keep_published(mut self, time: Option<Duration>) -> Self {
        self.settings.retention = time;
        self
    }

    /// How long a shutdown waits for what is on its way. Default: 45 s.
    #[must_use]
    pub const fn shutdown_within(mut self, time: Duration) -> Self {
        self.settings.shutdown_timeout = time;
        self
    }

    /// Names a consumer that must get the events. Its queue and bindings are checked at the start and all the while: a positive
    /// answer proves only that some queue has an event. While they are missing, or were never seen, nothing is sent, and the
    /// signal `routes` says why.
    #[must_use]
    pub fn reaching(mut self, consumer: Subscription) -> Self {
        self.consumers.push(consumer);
        self
    }

    /// Called for each event that has failed, once that is written down: for a pager, or a ticket. It must not block.
    #[must_use]
    pub fn on_failed(mut self, callback: impl Fn(&Failed) + Send + Sync + 'static) -> Self {
        self.on_failed = Some(Arc::new(callback));
        self
    }

    /// Checks the settings, the database and the way to the broker, and starts.
    ///
    /// # Errors
    /// [`RelayError`] naming the setting or table that is missing or wrong. Nothing was claimed.
    ///
    /// # Cancel safety
    /// A dropped future has claimed nothing.
    pub async fn start(self, broker: Arc<dyn Broker>) -> Result<Running, RelayError> {
        let Self { store, settings, consumers, on_failed } = self;
        settings.check()?;
        store.check().await?;
        let sender =
            Arc::new(Sender::new(broker.publisher().await?, settings.publish_timeout, settings.in_flight));
        let signal = Signal::new("database", "not used yet");
        signal.set_up();
        let (stop, wake) = (CancellationToken::new(), Arc::new(Notify::new()));
        let mut signals = vec![signal.clone(), sender.signal()];
        let metrics = Metrics::new(store.product(), broker.product());
        let store =
            RetryingStore { inner: store, metrics, signal, stop: stop.clone(), lease: settings.lease };
        let (relay, settings) = (uuid::Uuid::new_v4().simple(), Arc::new(settings));
        let mut tasks = JoinSet::new();
        let mut routes = None;
        if !consumers.is_empty() {
            let signal = Signal::new("routes", "not looked at yet");
            signals.push(signal.clone());
            routes = Some(signal.clone());
            let (broker, every, stop) = (Arc::clone(&broker), settings.check_every, stop.clone());
            let route_check = RouteCheck { broker, consumers, signal, every, stop };
            match route_check.check().await {
                Err(error) if !error.is_retryable() => return Err(error.into()),
                Err(error) => route_check.report_unchecked(chain(&error)),
                Ok(()) => {}
            }
            tasks.spawn(route_check.run());
        }
        let (rescan, refusals) = (RescanSignal::default(), Arc::new(Notify::new()));
        let lane = |index: usize, kind: LaneKind| Lane {
            store: store.clone(),
            sender: Arc::clone(&sender),
            settings: Arc::clone(&settings),
            name: format!("{relay}/{index}"),
            routes: routes.clone(),
            claims: 0,
            scan: ScanWindow::new(rescan.clone()),
            kind,
            last_active: Instant::now(),
            refusals: Arc::clone(&refusals),
            stalled: Vec::new(),
            batch_size: settings.batch,
            wake: Arc::clone(&wake),
            on_failed: on_failed.clone(),
            batches: InFlightBatches::default(),
        };
        for index in 0..=settings.lanes {
            let kind = if index == settings.lanes { LaneKind::Retry } else { LaneKind::Fresh };
            let mut lane = lane(index, kind);
            if kind == LaneKind::Retry {
                lane.wake = Arc::clone(&refusals);
            }
            tasks.spawn(async move {
                lane.run(|| true).await;
                lane.finish().await;
            });
        }
        let mut stalled_lane = lane(settings.lanes + 1, LaneKind::All);
        // Whoever wakes the relay means the others.
        stalled_lane.wake = Arc::default();
        tasks.spawn(StalledLane { broker, sender: Arc::clone(&sender), lane: stalled_lane }.run());
        tasks.spawn(Maintenance { store, every: settings.check_every, retention: settings.retention }.run());
        tracing::info!(%relay, lanes = settings.lanes, batch = settings.batch, "the relay has started");
        Ok(Running::new(tasks, signals, wake, stop, settings.shutdown_timeout))
    }

    /// Starts and runs until `until` is ready, then shuts down gracefully: claims no more and finishes what is on its way.
    ///
    /// # Errors
    /// [`RelayError`], from the start, from the run, or because the shutdown took too long.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn run(
        self,
        broker: Arc<dyn Broker>,
        until: impl Future<Output = ()> + Send,
    ) -> Result<(), RelayError> {
        self.start(broker).await?.until(until).await
    }
}
