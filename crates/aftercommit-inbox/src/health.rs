//! Readiness and liveness checks.

pub(crate) mod gate;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use aftercommit_core::driver::dead_letter::{MAX_ERROR, MAX_FIELD, readable};
use parking_lot::{Mutex, MutexGuard};
use time::OffsetDateTime;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::control::PauseRequests;
use crate::dispatch::Dispatch;
use crate::environment;
use crate::job::{Failed, Job};
use crate::scheduler::holds::HeldBehind;

/// The health of a running consumer. Clones observe the same consumer, and no method waits.
///
/// With several subscriptions, it is ready or alive if all are, and each reason starts with its consumer and source.
#[derive(Clone, Debug)]
pub struct Health(pub(crate) Vec<SubscriptionHealth>);

// No application code runs while the status is locked, so a caller's panic cannot leave it half written.
impl std::panic::UnwindSafe for Health {}
impl std::panic::RefUnwindSafe for Health {}

#[derive(Clone, Debug, Default)]
pub(crate) struct SubscriptionHealth {
    /// The consumer and the source.
    name: String,
    /// Those that outlast a pause.
    signals: Vec<Signal>,
    status: Arc<Mutex<Status>>,
    stuck_after: Duration,
    pub(crate) pause: PauseRequests,
    pub(crate) stop: CancellationToken,
    pub(crate) ended: CancellationToken,
}

#[derive(Debug, Default)]
pub(crate) struct Status {
    /// `None` while the subscription is paused.
    pub(crate) run: Option<RunHealth>,
    pub(crate) lag: Option<u64>,
    /// `None` until the source has been opened.
    pub(crate) order: Option<aftercommit_core::Order>,
    pub(crate) last_error: Option<(String, OffsetDateTime)>,
    /// Why the inbox is not pruned.
    pub(crate) retention_obstacle: Option<String>,
    /// Whether the latest count found no stored message of the consumer.
    pub(crate) has_no_stored_rows: bool,
    /// See [`Health::report_signal`].
    pub(crate) reported: Vec<(String, Signal)>,
}

/// The parts that a pause stops.
#[derive(Debug, Default)]
pub(crate) struct RunHealth {
    pub(crate) signals: Vec<Signal>,
    pub(crate) lanes: Vec<Busy>,
    pub(crate) dispatch: Option<Arc<Dispatch>>,
}

/// One reason that a consumer is not ready or not alive. It displays as `part: reason`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthIssue {
    /// The component: `source`, `prefetch`, `database`, `handler`, `converter`, `circuit breaker`, `lease completion`,
    /// `stored failures`, `dead letters`, `tiers`, `topology`, `consumer` or `lane`.
    pub part: &'static str,
    /// The reason, without secrets.
    pub reason: String,
}

impl HealthIssue {
    pub(crate) fn of(signal: &Signal) -> Option<Self> {
        Some(Self { part: signal.part(), reason: signal.reason()? })
    }
}

impl std::fmt::Display for HealthIssue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.part, self.reason)
    }
}

impl Health {
    /// Returns the reasons that the consumer is not ready; empty if it is receiving and handling messages.
    ///
    /// It is not ready while the source is not subscribed, waiting retries fill the prefetch, the database or what the handler
    /// needs is unavailable, a dead letter or retry cannot be published, the topology breaks the delivery guarantee, or it is
    /// shutting down. A [paused](Self::is_paused) consumer is ready, so that it can be deployed.
    #[must_use]
    pub fn not_ready(&self) -> Vec<HealthIssue> {
        self.collect(SubscriptionHealth::not_ready)
    }

    /// Whether [`not_ready`](Self::not_ready) is empty.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.not_ready().is_empty()
    }

    /// Returns the reasons that the process needs a restart; empty if it is alive.
    ///
    /// A broker or database outage is not such a reason, because the consumer recovers from it.
    #[must_use]
    pub fn not_alive(&self) -> Vec<HealthIssue> {
        self.collect(SubscriptionHealth::not_alive)
    }

    /// Whether [`not_alive`](Self::not_alive) is empty.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.not_alive().is_empty()
    }

    /// Whether a [pause](crate::control) has taken effect: no handler runs, and no delivery is held.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.0.iter().all(SubscriptionHealth::is_paused)
    }

    /// Adds a condition of the application to the heartbeats for a source, so that operators see this instance as not ready while that
    /// is down. It changes neither consumption nor [`not_ready`](Self::not_ready).
    pub fn report_signal(&self, source: &str, signal: &Signal) {
        self.0.iter().for_each(|it| it.status().reported.push((source.to_owned(), signal.clone())));
    }

    fn collect(&self, check: fn(&SubscriptionHealth) -> Vec<HealthIssue>) -> Vec<HealthIssue> {
        let named = |subscription: &SubscriptionHealth| {
            let mut complaints = check(subscription);
            if self.0.len() > 1 {
                for complaint in &mut complaints {
                    complaint.reason = format!("{}: {}", subscription.name, complaint.reason);
                }
            }
            complaints
        };
        self.0.iter().flat_map(named).collect()
    }
}

impl SubscriptionHealth {
    pub(crate) fn new(name: String, signals: Vec<Signal>, stuck_after: Duration) -> Self {
        Self { name, signals, stuck_after, ..Self::default() }
    }

    pub(crate) fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// The error's text may quote the message, and the heartbeats would keep it for longer than the message.
    pub(crate) fn record_failure(&self, job: &Job, failed: &Failed) {
        let id = readable(job.id.as_str(), MAX_FIELD);
        let message = if job.id_error.is_some() {
            "a message without a valid id".to_owned()
        } else {
            format!("message {id}")
        };
        self.record_error(&format!("{message} failed ({})", failed.class));
    }

    /// For a text that quotes no message.
    pub(crate) fn record_error(&self, error: &str) {
        self.status().last_error = Some((readable(error, MAX_ERROR), environment::now_utc()));
    }

    pub(crate) fn held_behind(&self) -> Option<HeldBehind> {
        self.status().run.as_ref()?.dispatch.as_ref()?.lock().held_behind()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.pause.any() && self.status().run.is_none()
    }

    pub(crate) fn not_ready(&self) -> Vec<HealthIssue> {
        let mut complaints = self.not_alive();
        if complaints.is_empty() && self.stop.is_cancelled() {
            complaints.push(HealthIssue { part: "consumer", reason: "shutting down".into() });
        }
        let is_pausing = self.pause.any();
        let status = self.status();
        let run = status.run.as_ref().filter(|_| !is_pausing);
        let signals = run.iter().flat_map(|run| &run.signals).chain(&self.signals);
        complaints.extend(signals.filter_map(HealthIssue::of));
        let full = run.and_then(|run| run.dispatch.as_ref()?.lock().full_reason(Instant::now()));
        complaints.extend(full.map(|reason| HealthIssue { part: "prefetch", reason }));
        complaints
    }

    fn not_alive(&self) -> Vec<HealthIssue> {
        if self.ended.is_cancelled() {
            return vec![HealthIssue { part: "consumer", reason: "stopped".into() }];
        }
        let status = self.status();
        let Some(run) = &status.run else { return Vec::new() };
        let database_unavailable = run.signals.iter().any(|s| s.part() == "database" && !s.is_up());
        let stuck = run.lanes.iter().filter_map(Busy::busy_for).filter(|busy| *busy > self.stuck_after);
        stuck
            .filter(|_| !database_unavailable)
            .map(|busy| HealthIssue { part: "lane", reason: format!("no progress for {busy:?}") })
            .collect()
    }
}

/// When a busy lane last began a transaction or called a handler.
#[derive(Clone, Debug, Default)]
pub(crate) struct Busy(Arc<Mutex<Option<Instant>>>);

impl Busy {
    pub(crate) fn enter(&self) -> BusyGuard {
        self.touch();
        BusyGuard(self.clone())
    }

    /// Records progress, which restarts the stuck-lane timer.
    pub(crate) fn touch(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    fn busy_for(&self) -> Option<Duration> {
        self.0.lock().map(|since| since.elapsed())
    }
}

#[must_use]
pub(crate) struct BusyGuard(Busy);

impl Drop for BusyGuard {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health(signal: &Signal) -> Health {
        let health = SubscriptionHealth::new("billing on orders".into(), Vec::new(), Duration::from_secs(60));
        health.status().run =
            Some(RunHealth { signals: vec![signal.clone()], lanes: vec![Busy::default()], dispatch: None });
        Health(vec![health])
    }

    #[tokio::test(start_paused = true)]
    async fn stuck_lane_fails_liveness_unless_the_database_is_unavailable() {
        let database = Signal::new("database", "unavailable");
        let health = health(&database);
        let _busy = health.0[0].status().run.as_ref().unwrap().lanes[0].enter();
        tokio::time::advance(Duration::from_secs(61)).await;
        assert!(health.is_alive(), "an outage needs no restart");
        database.set_up();
        assert_eq!(health.not_alive()[0].part, "lane");
    }

    #[tokio::test]
    async fn readiness_names_the_component_that_is_down() {
        let source = Signal::new("source", "connecting");
        let health = health(&source);
        assert_eq!(health.not_ready()[0], HealthIssue { part: "source", reason: "connecting".into() });
        assert!(std::panic::catch_unwind(|| health.is_alive()).unwrap());
        source.set_up();
        assert!(health.is_ready());
        health.0[0].stop.cancel();
        assert!(!health.is_ready());
        health.0[0].ended.cancel();
        assert!(!health.is_alive());
    }
}
