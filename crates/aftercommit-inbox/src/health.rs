//! Readiness and liveness checks.

pub(crate) mod gate;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aftercommit_core::Signal;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::settle::waiting::Waiting;

/// The health of a running consumer. Clones observe the same consumer, and no method waits.
///
/// With several subscriptions, it is ready or alive if all are, and each reason starts with its consumer and source.
#[derive(Clone, Debug)]
pub struct Health(pub(crate) Vec<SubscriptionHealth>);

#[derive(Clone, Debug)]
pub(crate) struct SubscriptionHealth {
    /// The consumer and the source.
    pub(crate) name: String,
    pub(crate) signals: Vec<Signal>,
    pub(crate) lanes: Vec<Busy>,
    pub(crate) waiting: Waiting,
    pub(crate) stuck_after: Duration,
    pub(crate) stop: CancellationToken,
    pub(crate) ended: CancellationToken,
}

/// One reason that a consumer is not ready or not alive.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Complaint {
    /// The component: `source`, `prefetch`, `database`, `dead letters`, `tiers`, `topology`, `consumer` or `lane`.
    pub part: &'static str,
    /// The reason, without secrets.
    pub reason: String,
}

impl Health {
    /// Returns the reasons that the consumer is not ready; empty if it is receiving and handling messages.
    ///
    /// It is not ready while the source is not subscribed, waiting retries fill the prefetch, the database is
    /// unavailable, a dead letter or retry cannot be published, the topology breaks the delivery guarantee, or it is
    /// shutting down.
    #[must_use]
    pub fn not_ready(&self) -> Vec<Complaint> {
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
    pub fn not_alive(&self) -> Vec<Complaint> {
        self.collect(SubscriptionHealth::not_alive)
    }

    /// Whether [`not_alive`](Self::not_alive) is empty.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.not_alive().is_empty()
    }

    fn collect(&self, check: fn(&SubscriptionHealth) -> Vec<Complaint>) -> Vec<Complaint> {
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
    pub(crate) fn not_ready(&self) -> Vec<Complaint> {
        let mut complaints = self.not_alive();
        if complaints.is_empty() && self.stop.is_cancelled() {
            complaints.push(Complaint { part: "consumer", reason: "shutting down".into() });
        }
        let down = self
            .signals
            .iter()
            .filter_map(|signal| signal.reason().map(|reason| Complaint { part: signal.part(), reason }));
        complaints.extend(down);
        let full = self.waiting.full_reason();
        complaints.extend(full.map(|reason| Complaint { part: "prefetch", reason }));
        complaints
    }

    fn not_alive(&self) -> Vec<Complaint> {
        if self.ended.is_cancelled() {
            return vec![Complaint { part: "consumer", reason: "stopped".into() }];
        }
        let database_unavailable = self.signals.iter().any(|s| s.part() == "database" && !s.is_up());
        let stuck = self.lanes.iter().filter_map(Busy::busy_for).filter(|busy| *busy > self.stuck_after);
        stuck
            .filter(|_| !database_unavailable)
            .map(|busy| Complaint { part: "lane", reason: format!("no progress for {busy:?}") })
            .collect()
    }

    /// Whether a delivery stays unsettled for long, in a handler or waiting for its next attempt.
    pub(crate) fn has_slow_delivery(&self, time: Duration) -> bool {
        self.waiting.is_long(time) || self.lanes.iter().filter_map(Busy::busy_for).any(|busy| busy > time)
    }
}

/// When a busy lane last began a transaction or called a handler.
#[derive(Clone, Debug, Default)]
pub(crate) struct Busy(Arc<Mutex<Option<Instant>>>);

impl Busy {
    pub(crate) fn enter(&self) -> BusyGuard {
        self.set(Some(Instant::now()));
        BusyGuard(self.clone())
    }

    /// Records progress, which restarts the stuck-lane timer.
    pub(crate) fn touch(&self) {
        self.set(Some(Instant::now()));
    }

    fn busy_for(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).map(|since| since.elapsed())
    }

    fn set(&self, since: Option<Instant>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = since;
    }
}

#[must_use]
pub(crate) struct BusyGuard(Busy);

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.set(None);
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::Capabilities;

    use super::*;
    use crate::dispatch::Dispatch;

    fn health(signal: &Signal) -> Health {
        Health(vec![SubscriptionHealth {
            name: "billing on orders".into(),
            signals: vec![signal.clone()],
            lanes: vec![Busy::default()],
            waiting: Waiting::new(&Capabilities::new("any", 1), Arc::new(Dispatch::new(1))),
            stuck_after: Duration::from_secs(60),
            stop: CancellationToken::new(),
            ended: CancellationToken::new(),
        }])
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_lane_is_not_alive_unless_the_database_is_unavailable() {
        let database = Signal::new("database", "unavailable");
        let health = health(&database);
        let _busy = health.0[0].lanes[0].enter();
        tokio::time::advance(Duration::from_secs(61)).await;
        assert!(health.is_alive(), "an outage needs no restart");
        database.set_up();
        assert_eq!(health.not_alive()[0].part, "lane");
    }

    #[tokio::test]
    async fn a_part_that_is_down_is_named() {
        let source = Signal::new("source", "connecting");
        let health = health(&source);
        assert_eq!(health.not_ready()[0], Complaint { part: "source", reason: "connecting".into() });
        assert!(health.is_alive());
        source.set_up();
        assert!(health.is_ready());
        health.0[0].stop.cancel();
        assert!(!health.is_ready());
        health.0[0].ended.cancel();
        assert!(!health.is_alive());
    }
}
