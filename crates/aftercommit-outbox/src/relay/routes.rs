//! Checks that events can reach the required consumers.
//!
//! A confirmation proves only that *some* queue has the event. So publishing pauses while a required queue or binding is missing,
//! and resumes only once the events that the consumer may have missed are pending again; see [`history`]. A stopped consumer's
//! missing queue only keeps those events from being pruned; see [`Requirement`].

mod history;
mod requirement;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Broker, Signal, StoreError, Subscription};
use futures_util::future::join_all;
use time::OffsetDateTime;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::history::{History, Snapshot};
use self::requirement::{Found, Requirement, inspect, is_served, restore_bindings, route_of};
use crate::error::RelayError;
use crate::lane::scan::RescanSignal;
use crate::metrics::Metrics;
use crate::relay::settings::{DEFAULT_RETENTION, Settings};
use crate::routes::RecordedConsumer;
use crate::sender::unroutable::RemovedBindings;
use crate::store::erased::AnyOutbox;

/// Per consumer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// For the check at shutdown.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits how often unroutable events cause a query for removed bindings.
const MIN_QUERY_INTERVAL: Duration = Duration::from_millis(500);

/// Between the checks while a gap pauses publishing, so that the pause ends soon after the route is back.
const PAUSED_INTERVAL: Duration = Duration::from_secs(2);

const NOT_CHECKED: &str = "not checked yet";

pub(crate) struct RouteCheck {
    broker: Arc<dyn Broker>,
    routes: Vec<Route>,
    store: Arc<dyn AnyOutbox>,
    metrics: Metrics,
    signal: Signal,
    pruning: Signal,
    prunable: watch::Sender<Prunable>,
    settings: Arc<Settings>,
    removed_bindings: Arc<RemovedBindings>,
    rescan: RescanSignal,
    stop: CancellationToken,
}

struct Route {
    consumer: Subscription,
    requirement: Requirement,
    /// Why it pauses publishing, if it does.
    reason: Option<String>,
    /// What is missing, if that does not pause publishing.
    missing: Option<String>,
    /// See [`RecordedConsumer::has_lost_source`].
    has_lost_source: bool,
    history: History,
}

/// The published events that no route can need again.
#[derive(Clone, Copy)]
enum Prunable {
    Nothing,
    Before(OffsetDateTime),
    All,
}

/// Prunes only the events that no required consumer can need again.
pub(crate) struct PruneLimit {
    store: Arc<dyn AnyOutbox>,
    prunable: watch::Receiver<Prunable>,
}

impl PruneLimit {
    pub(crate) async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError> {
        let prunable = *self.prunable.borrow();
        match prunable {
            Prunable::Nothing => Ok(0),
            Prunable::Before(time) => self.store.prune_before(time, age, limit).await,
            Prunable::All => self.store.prune(age, limit).await,
        }
    }
}

impl RouteCheck {
    #[expect(clippy::too_many_arguments, reason = "each is a part of the relay that it shares")]
    pub(crate) fn new(
        broker: Arc<dyn Broker>,
        consumers: Vec<Subscription>,
        store: Arc<dyn AnyOutbox>,
        metrics: Metrics,
        settings: Arc<Settings>,
        removed_bindings: Arc<RemovedBindings>,
        rescan: RescanSignal,
        stop: CancellationToken,
    ) -> Self {
        let route = |consumer| Route::new(consumer, Requirement::Stated, &store, &metrics);
        Self {
            routes: consumers.into_iter().map(route).collect(),
            signal: Signal::new("routes", NOT_CHECKED),
            pruning: Signal::up("pruning"),
            prunable: watch::Sender::new(Prunable::Nothing),
            broker,
            store,
            metrics,
            settings,
            removed_bindings,
            rescan,
            stop,
        }
    }

    /// Down until every route is verified, and while one is missing or has events to republish.
    pub(crate) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    /// Down while a recorded consumer keeps events from being pruned.
    pub(crate) fn pruning_signal(&self) -> Signal {
        self.pruning.clone()
    }

    pub(crate) fn prune_limit(&self) -> PruneLimit {
        PruneLimit { store: Arc::clone(&self.store), prunable: self.prunable.subscribe() }
    }

    /// The first check. It leaves republishing, which may take long, to [`run`](Self::run). Fails if a subscription is invalid.
    pub(crate) async fn start(&mut self) -> Result<(), RelayError> {
        self.adopt(&self.read_recorded().await?);
        for index in 0..self.routes.len() {
            let snapshot = self.routes[index].history.load().await;
            let Route { consumer, requirement, .. } = &self.routes[index];
            let found = match inspect(&*self.broker, consumer, *requirement, CHECK_TIMEOUT).await {
                Err(error) if !error.is_retryable() => return Err(error.into()),
                found => found.unwrap_or_else(|error| Found::Unchecked(chain(&error))),
            };
            if matches!(found, Found::Present) && self.routes[index].has_gap() {
                self.pause_to_republish(index);
            } else {
                self.conclude(index, snapshot, found).await;
            }
        }
        self.update_signal();
        self.update_pruning();
        Ok(())
    }

    pub(crate) async fn run(mut self) {
        if self.routes.iter().any(Route::has_gap) {
            self.check().await;
        }
        while self.stop.run_until_cancelled(self.wait()).await.is_some() {
            self.check().await;
        }
        self.finish().await;
    }

    /// Waits for the next check. Meanwhile it looks for the removal of a binding whenever an event is unroutable.
    async fn wait(&self) {
        let follow_removals = async {
            loop {
                self.removed_bindings.unexplained.notified().await;
                // The next check reports an error.
                let _ = self.read_recorded().await;
                sleep(MIN_QUERY_INTERVAL).await;
            }
        };
        let usual = self.settings.check_every;
        let is_paused = self.routes.iter().any(|route| route.reason.is_some() && route.has_gap());
        let interval = if is_paused { usual.min(PAUSED_INTERVAL) } else { usual };
        let _: Result<(), _> = tokio::time::timeout(interval, follow_removals).await;
    }

    /// Returns the recorded consumers that this relay serves.
    async fn read_recorded(&self) -> Result<Vec<RecordedConsumer>, StoreError> {
        let target = self.settings.target(&*self.broker);
        let mut consumers = self.store.recorded_consumers().await?;
        consumers.retain(|consumer| !consumer.broker.differs_from(&target.broker));
        self.removed_bindings.set(&consumers);
        consumers.retain(|consumer| is_served(consumer, &target));
        Ok(consumers)
    }

    /// Requires these consumers besides the stated ones.
    fn adopt(&mut self, recorded: &[RecordedConsumer]) {
        self.routes.retain(|route| {
            route.requirement == Requirement::Stated || recorded.iter().any(|consumer| route.is_of(consumer))
        });
        for consumer in recorded {
            let requirement = Requirement::of(consumer);
            let index = self.routes.iter().position(|route| route.is_of(consumer)).unwrap_or_else(|| {
                self.routes.push(Route::new(route_of(consumer), requirement, &self.store, &self.metrics));
                self.routes.len() - 1
            });
            let route = &mut self.routes[index];
            if route.requirement != Requirement::Stated {
                route.consumer = route_of(consumer);
                route.requirement = requirement;
                route.has_lost_source = consumer.has_lost_source;
            }
        }
    }

    async fn check(&mut self) {
        match self.read_recorded().await {
            Ok(recorded) => self.adopt(&recorded),
            // The lanes report an unavailable database.
            Err(error) if error.is_retryable() => {}
            Err(error) => {
                tracing::warn!(error = %inert(chain(&error)), "failed to read the recorded consumers")
            }
        }
        // They precede the inspections, so that a snapshot's time is no later than what the broker shows. The store combines them.
        let loads = Vec::from_iter(self.routes.iter_mut().map(|route| route.history.load()));
        for (index, snapshot) in join_all(loads).await.into_iter().enumerate() {
            let Route { consumer, requirement, .. } = &self.routes[index];
            let inspection = inspect(&*self.broker, consumer, *requirement, CHECK_TIMEOUT);
            let Some(found) = self.stop.run_until_cancelled(inspection).await else { return };
            let found = found.unwrap_or_else(|error| Found::Unchecked(chain(&error)));
            self.conclude(index, snapshot, found).await;
        }
        self.update_signal();
        self.update_pruning();
    }

    /// Checks once more, because a route that is missing now may be back before any relay checks again.
    async fn finish(&mut self) {
        let timeout = LAST_CHECK_TIMEOUT.min(self.settings.shutdown_timeout / 2);
        let has_recorded = self.routes.iter().any(|route| route.requirement != Requirement::Stated);
        if has_recorded
            && let Ok(Ok(recorded)) = tokio::time::timeout(timeout / 2, self.read_recorded()).await
        {
            self.adopt(&recorded);
        }
        let broker = &*self.broker;
        let finish = async |route: &mut Route| {
            let history = &mut route.history;
            let inspection = inspect(broker, &route.consumer, route.requirement, timeout);
            if !history.has_gap() && matches!(inspection.await, Ok(Found::Missing(_))) {
                history.open_gap();
            }
            history.close().await;
        };
        let last_checks = Vec::from_iter(self.routes.iter_mut().map(finish));
        join_all(last_checks).await;
    }

    fn update_pruning(&self) {
        // `None` is less than any time.
        let needed_since = self.routes.iter().map(|route| route.history.verified_at()).min();
        let has_loss = self.routes.iter().any(|route| route.has_lost_source);
        self.prunable.send_replace(match needed_since {
            None => Prunable::All,
            Some(Some(time)) if !has_loss => Prunable::Before(time),
            Some(_) => Prunable::Nothing,
        });
        let missing = Vec::from_iter(self.routes.iter().filter_map(|route| route.missing.as_deref()));
        if missing.is_empty() {
            self.pruning.set_up();
        } else {
            self.pruning.set_down(format!(
                "{}; start that consumer, which then gets the events again, or run `aftercommit consumer retire` for it",
                missing.join("; ")
            ));
        }
    }

    async fn conclude(&mut self, index: usize, snapshot: Result<Snapshot, StoreError>, mut found: Found) {
        let route = &self.routes[index];
        let is_back = matches!(found, Found::Present) && route.has_gap();
        if is_back && route.requirement != Requirement::Stated {
            let restoring = restore_bindings(&*self.broker, &route.consumer, CHECK_TIMEOUT);
            let Some(restored) = self.stop.run_until_cancelled(restoring).await else { return };
            found = restored;
        }
        match found {
            Found::Missing(_) if self.is_retired(index).await => {}
            Found::Missing(missing) => {
                self.report_missing(index, &missing);
                let history = &mut self.routes[index].history;
                history.open_gap();
                if let Err(error) = history.record_gap().await {
                    tracing::warn!(
                        error = chain(&error),
                        "failed to record a missing route; retrying at the next check"
                    );
                }
            }
            Found::Unchecked(reason) => self.report_unchecked(index, &reason),
            Found::Present => match self.verify(index, snapshot).await {
                Ok(()) if self.routes[index].has_gap() => {}
                Ok(()) => drop(self.set_reason(index, None)),
                Err(error) => self.report_unchecked(index, &chain(&error)),
            },
        }
    }

    /// Whether a missing route was retired since the records were read. Its gap would concern a later consumer of that name.
    async fn is_retired(&self, index: usize) -> bool {
        let route = &self.routes[index];
        let is_new_gap = route.requirement != Requirement::Stated && !route.has_gap();
        is_new_gap && self.read_recorded().await.is_ok_and(|all| !all.iter().any(|it| route.is_of(it)))
    }

    fn report_missing(&mut self, index: usize, missing: &str) {
        let route = &mut self.routes[index];
        let consumer = route.consumer.consumer.to_string();
        let pauses = route.requirement != Requirement::Recorded;
        let earlier =
            std::mem::replace(&mut route.missing, (!pauses).then(|| format!("{consumer}: {missing}")));
        let has_new_reason = self.set_reason(index, pauses.then_some(missing));
        if pauses && has_new_reason {
            tracing::error!(consumer, missing, "a required consumer cannot be reached; publishing is paused");
        } else if !pauses && earlier.is_none() {
            tracing::warn!(
                consumer,
                missing,
                "a recorded consumer cannot be reached; its events are kept until it can"
            );
        }
    }

    async fn verify(
        &mut self,
        index: usize,
        snapshot: Result<Snapshot, StoreError>,
    ) -> Result<(), StoreError> {
        self.routes[index].missing = None;
        if self.routes[index].has_gap() {
            self.pause_to_republish(index);
        }
        self.routes[index].history.verify(snapshot?, &self.stop).await
    }

    fn pause_to_republish(&mut self, index: usize) {
        self.set_reason(
            index,
            Some("its route is back; preparing to republish the events that it may have missed"),
        );
    }

    /// Publishing continues if it did before, unless another relay has found the route missing.
    fn report_unchecked(&mut self, index: usize, reason: &str) {
        let route = &self.routes[index];
        let consumer = route.consumer.consumer.as_str();
        if route.requirement == Requirement::Stated {
            tracing::warn!(consumer, reason, "failed to check a required consumer");
        } else {
            // The lanes report an unavailable server.
            tracing::debug!(consumer, reason, "failed to check a recorded consumer");
        }
        if route.requirement == Requirement::Recorded {
            self.set_reason(index, None);
        } else if route.reason.is_some() || route.has_gap() {
            self.set_reason(index, Some(reason));
        }
    }

    /// Updates the signal, and returns whether the route's reason has changed.
    fn set_reason(&mut self, index: usize, reason: Option<&str>) -> bool {
        let route = &mut self.routes[index];
        let reason = reason.map(|reason| format!("{}: {reason}", route.consumer.consumer));
        let has_changed = route.reason != reason;
        route.reason = reason;
        self.update_signal();
        has_changed
    }

    fn update_signal(&self) {
        let reasons = Vec::from_iter(self.routes.iter().filter_map(|route| route.reason.as_deref()));
        if !reasons.is_empty() {
            self.signal.set_down(reasons.join("; "));
        } else if !self.signal.is_up() {
            // Republished events lie before those that the lanes have scanned.
            self.rescan.raise();
            self.signal.set_up();
        }
    }
}

impl Route {
    fn new(
        consumer: Subscription,
        requirement: Requirement,
        store: &Arc<dyn AnyOutbox>,
        metrics: &Metrics,
    ) -> Self {
        let is_stated = requirement == Requirement::Stated;
        // A stated route pauses publishing, so its gap never has many events that the other consumers have already handled.
        let max_age = (!is_stated).then_some(DEFAULT_RETENTION);
        Self {
            reason: is_stated.then(|| format!("{}: {NOT_CHECKED}", consumer.consumer)),
            missing: None,
            has_lost_source: false,
            history: History::new(Arc::clone(store), consumer.clone(), metrics.clone(), max_age),
            consumer,
            requirement,
        }
    }

    fn is_of(&self, recorded: &RecordedConsumer) -> bool {
        let Subscription { consumer, source, .. } = &recorded.subscription;
        self.consumer.consumer == *consumer && self.consumer.source == *source
    }

    fn has_gap(&self) -> bool {
        self.history.has_gap()
    }
}
