//! Checks that events can reach the required consumers.
//!
//! A confirmation proves only that *some* queue has the event. So publishing pauses while a required queue or binding is missing,
//! and resumes only once the events that the consumer may have missed are pending again; see [`history`].

mod history;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::chain;
use aftercommit_core::{Broker, BrokerError, Severity, Signal, StoreError, Subscription};
use futures_util::future::join_all;
use time::OffsetDateTime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::history::{History, Snapshot};
use crate::lane::scan::RescanSignal;
use crate::metrics::Metrics;
use crate::relay::settings::Settings;
use crate::store::erased::AnyOutbox;

/// Per consumer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// For the check at shutdown.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

const NOT_CHECKED: &str = "not checked yet";

pub(crate) struct RouteCheck {
    broker: Arc<dyn Broker>,
    routes: Vec<Route>,
    store: Arc<dyn AnyOutbox>,
    signal: Signal,
    /// The earliest time from which a route may need events again, once it is known for all.
    needed_since: watch::Sender<Option<OffsetDateTime>>,
    settings: Arc<Settings>,
    rescan: RescanSignal,
    stop: CancellationToken,
}

struct Route {
    consumer: Subscription,
    /// Why it pauses publishing, if it does.
    reason: Option<String>,
    history: History,
}

/// What the broker shows of a route.
enum Found {
    Present,
    Missing(String),
    Unchecked(String),
}

/// Prunes only the events that no required consumer can need again.
pub(crate) struct PruneLimit {
    store: Arc<dyn AnyOutbox>,
    needed_since: watch::Receiver<Option<OffsetDateTime>>,
}

impl PruneLimit {
    pub(crate) async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError> {
        let Some(time) = *self.needed_since.borrow() else { return Ok(0) };
        self.store.prune_before(time, age, limit).await
    }
}

impl RouteCheck {
    pub(crate) fn new(
        broker: Arc<dyn Broker>,
        consumers: Vec<Subscription>,
        store: Arc<dyn AnyOutbox>,
        metrics: &Metrics,
        settings: Arc<Settings>,
        rescan: RescanSignal,
        stop: CancellationToken,
    ) -> Self {
        let route = |consumer: Subscription| Route {
            reason: Some(format!("{}: {NOT_CHECKED}", consumer.consumer)),
            history: History::new(Arc::clone(&store), consumer.clone(), metrics.clone()),
            consumer,
        };
        let routes = consumers.into_iter().map(route).collect();
        let signal = Signal::new("routes", NOT_CHECKED);
        let needed_since = watch::Sender::new(None);
        Self { broker, routes, store, signal, needed_since, settings, rescan, stop }
    }

    /// Down until every route is verified, and while one is missing or has events to republish.
    pub(crate) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    pub(crate) fn prune_limit(&self) -> PruneLimit {
        PruneLimit { store: Arc::clone(&self.store), needed_since: self.needed_since.subscribe() }
    }

    /// The first check. It leaves republishing, which may take long, to [`run`](Self::run). Fails if a subscription is invalid.
    pub(crate) async fn start(&mut self) -> Result<(), BrokerError> {
        for index in 0..self.routes.len() {
            let snapshot = self.load(index).await;
            let found = match inspect(&*self.broker, &self.routes[index].consumer, CHECK_TIMEOUT).await {
                Err(error) if !error.is_retryable() => return Err(error),
                found => found.unwrap_or_else(|error| Found::Unchecked(chain(&error))),
            };
            if matches!(found, Found::Present) && self.routes[index].has_gap() {
                self.pause_to_republish(index);
            } else {
                self.conclude(index, snapshot, found).await;
            }
        }
        Ok(())
    }

    pub(crate) async fn run(mut self) {
        if self.routes.iter().any(Route::has_gap) {
            self.check().await;
        }
        while self.stop.run_until_cancelled(tokio::time::sleep(self.settings.check_every)).await.is_some() {
            self.check().await;
        }
        self.finish().await;
    }

    async fn check(&mut self) {
        for index in 0..self.routes.len() {
            let snapshot = self.load(index).await;
            let inspection = inspect(&*self.broker, &self.routes[index].consumer, CHECK_TIMEOUT);
            let Some(found) = self.stop.run_until_cancelled(inspection).await else { return };
            let found = found.unwrap_or_else(|error| Found::Unchecked(chain(&error)));
            self.conclude(index, snapshot, found).await;
        }
    }

    /// Checks once more, because a route that is missing now may be back before any relay checks again.
    async fn finish(&mut self) {
        let broker = &*self.broker;
        let timeout = LAST_CHECK_TIMEOUT.min(self.settings.shutdown_timeout / 2);
        let finish = async |route: &mut Route| {
            let history = &mut route.history;
            if !history.has_gap()
                && matches!(inspect(broker, &route.consumer, timeout).await, Ok(Found::Missing(_)))
            {
                history.open_gap();
            }
            history.close().await;
        };
        let last_checks = Vec::from_iter(self.routes.iter_mut().map(finish));
        join_all(last_checks).await;
    }

    /// Precedes the inspection, so that the snapshot's time is no later than what the broker shows.
    async fn load(&mut self, index: usize) -> Result<Snapshot, StoreError> {
        let snapshot = self.routes[index].history.load().await;
        // `None` is less than any time.
        let times = self.routes.iter().map(|route| route.history.verified_at());
        self.needed_since.send_replace(times.min().flatten());
        snapshot
    }

    async fn conclude(&mut self, index: usize, snapshot: Result<Snapshot, StoreError>, found: Found) {
        match found {
            Found::Missing(missing) => {
                if self.set_reason(index, Some(&missing)) {
                    let consumer = self.routes[index].consumer.consumer.as_str();
                    tracing::error!(
                        consumer,
                        missing,
                        "a required consumer cannot be reached; publishing is paused"
                    );
                }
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

    async fn verify(
        &mut self,
        index: usize,
        snapshot: Result<Snapshot, StoreError>,
    ) -> Result<(), StoreError> {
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
        tracing::warn!(
            consumer = route.consumer.consumer.as_str(),
            reason,
            "failed to check a required consumer"
        );
        if route.reason.is_some() || route.has_gap() {
            self.set_reason(index, Some(reason));
        }
    }

    /// Updates the signal, and returns whether the route's reason has changed.
    fn set_reason(&mut self, index: usize, reason: Option<&str>) -> bool {
        let route = &mut self.routes[index];
        let reason = reason.map(|reason| format!("{}: {reason}", route.consumer.consumer));
        let has_changed = route.reason != reason;
        route.reason = reason;
        let reasons = Vec::from_iter(self.routes.iter().filter_map(|route| route.reason.as_deref()));
        if !reasons.is_empty() {
            self.signal.set_down(reasons.join("; "));
        } else if has_changed {
            // Republished events lie before those that the lanes have scanned.
            self.rescan.raise();
            self.signal.set_up();
        }
        has_changed
    }
}

impl Route {
    fn has_gap(&self) -> bool {
        self.history.has_gap()
    }
}

async fn inspect(
    broker: &dyn Broker,
    consumer: &Subscription,
    timeout: Duration,
) -> Result<Found, BrokerError> {
    let Ok(findings) = tokio::time::timeout(timeout, broker.check(consumer)).await else {
        return Ok(Found::Unchecked(format!("check timed out after {timeout:?}")));
    };
    let findings = findings?;
    let of = |severity| {
        let found =
            Vec::from_iter(findings.iter().filter(|it| it.severity == severity).map(ToString::to_string));
        (!found.is_empty()).then(|| found.join("; "))
    };
    let unchecked = || of(Severity::Unseen).map(Found::Unchecked);
    Ok(of(Severity::Refuse).map(Found::Missing).or_else(unchecked).unwrap_or(Found::Present))
}
