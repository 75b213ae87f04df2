//! The relay's metrics. Labels come from closed sets and configuration, never from events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_core::Fault;
use metrics::{Counter, Gauge, counter, gauge};

use crate::store::{Backlog, Verdict};

/// The names of the metrics, for dashboards and tests.
pub mod name {
    /// Counter of publishes by `result`: published, unanswered, refused, failed.
    pub const EVENTS: &str = "aftercommit_outbox_events_total";
    /// Counter of events whose lease expired and was taken over before their result was recorded.
    pub const TAKEN_OVER: &str = "aftercommit_outbox_taken_over_total";
    /// Counter of published events that were deleted.
    pub const PRUNED: &str = "aftercommit_outbox_pruned_total";
    /// Counter of events that were marked as published although no queue took them; see
    /// [`Relay::allow_unroutable`](crate::Relay::allow_unroutable).
    pub const UNROUTABLE: &str = "aftercommit_outbox_unroutable_total";
    /// Counter of published events that became pending again, because a required consumer may have missed them.
    pub const REPUBLISHED: &str = "aftercommit_outbox_republished_total";
    /// Counter of database errors by `fault`.
    pub const FAULTS: &str = "aftercommit_outbox_database_faults_total";
    /// Gauge of events that are still to be published.
    pub const PENDING: &str = "aftercommit_outbox_pending";
    /// Gauge of failed events, which need an operator.
    pub const FAILED: &str = "aftercommit_outbox_failed";
    /// Gauge of [`Backlog::oldest`](crate::store::Backlog::oldest), in seconds.
    pub const OLDEST: &str = "aftercommit_outbox_oldest_seconds";
}

#[derive(Clone)]
pub(crate) struct Metrics {
    labels: [(&'static str, &'static str); 2],
    published: Counter,
    /// The same number, which a counter does not reveal.
    published_total: Arc<AtomicU64>,
    unanswered: Counter,
    refused: Counter,
    failed: Counter,
    taken_over: Counter,
    pruned: Counter,
    unroutable: Counter,
    republished: Counter,
    pending: Gauge,
    failed_now: Gauge,
    oldest: Gauge,
}

impl Metrics {
    pub(crate) fn new(database: &'static str, product: &'static str) -> Self {
        let labels = [("database", database), ("product", product)];
        let events = |result| counter!(name::EVENTS, &[labels[0], labels[1], ("result", result)]);
        // Registered at zero, so that an alert sees the first outage.
        counter!(name::FAULTS, &[labels[0], labels[1], ("fault", Fault::Unavailable.as_str())]).increment(0);
        Self {
            labels,
            published: events("published"),
            published_total: Arc::default(),
            unanswered: events("unanswered"),
            refused: events("refused"),
            failed: events("failed"),
            taken_over: counter!(name::TAKEN_OVER, &labels),
            pruned: counter!(name::PRUNED, &labels),
            unroutable: counter!(name::UNROUTABLE, &labels),
            republished: counter!(name::REPUBLISHED, &labels),
            pending: gauge!(name::PENDING, &labels),
            failed_now: gauge!(name::FAILED, &labels),
            oldest: gauge!(name::OLDEST, &labels),
        }
    }

    pub(crate) fn published(&self, events: usize) {
        self.published.increment(events as u64);
        self.published_total.fetch_add(events as u64, Ordering::Relaxed);
    }

    pub(crate) fn published_total(&self) -> u64 {
        self.published_total.load(Ordering::Relaxed)
    }

    pub(crate) fn unsent(&self, verdict: Verdict) {
        match verdict {
            Verdict::Behind => {}
            Verdict::Unanswered { .. } => self.unanswered.increment(1),
            Verdict::Refused { .. } => self.refused.increment(1),
            Verdict::Failed => self.failed.increment(1),
        }
    }

    pub(crate) fn taken_over(&self, events: usize) {
        self.taken_over.increment(events as u64);
    }

    pub(crate) fn pruned(&self, events: usize) {
        self.pruned.increment(events as u64);
    }

    pub(crate) fn unroutable(&self) -> Counter {
        self.unroutable.clone()
    }

    pub(crate) fn republished(&self, events: usize) {
        self.republished.increment(events as u64);
    }

    pub(crate) fn fault(&self, fault: Fault) {
        counter!(name::FAULTS, &[self.labels[0], self.labels[1], ("fault", fault.as_str())]).increment(1);
    }

    pub(crate) fn backlog(&self, backlog: &Backlog) {
        self.pending.set(count(backlog.pending));
        self.failed_now.set(count(backlog.failed));
        self.oldest.set(backlog.oldest.as_secs_f64());
    }
}

#[expect(clippy::cast_precision_loss, reason = "a table has far fewer than 2^52 rows")]
const fn count(events: u64) -> f64 {
    events as f64
}
