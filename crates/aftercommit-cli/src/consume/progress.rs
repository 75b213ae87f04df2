//! Counts what became of the messages, and prints the totals.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::inbox::Counts;
use aftercommit::{Message, Outcome};
use metrics::{Counter, counter};

use super::converter;
use crate::mapping::Mapping;
use crate::output;

const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Committed messages without an effect, by `reason`.
const NO_EFFECT: &str = "aftercommit_no_effect_total";

/// The committed messages, by their effect.
pub(super) struct Effects {
    applied: AtomicU64,
    /// Their statements affected no row.
    no_rows: (AtomicU64, Counter),
    /// An empty `[on."*"]` took them.
    unmatched: (AtomicU64, Counter),
}

impl Effects {
    pub(super) fn new(consumer: &ConsumerName) -> Self {
        let count = |reason| {
            (AtomicU64::new(0), counter!(NO_EFFECT, "consumer" => consumer.to_string(), "reason" => reason))
        };
        Self { applied: AtomicU64::new(0), no_rows: count("no_rows"), unmatched: count("unmatched") }
    }

    pub(super) fn applied(&self) {
        self.applied.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn committed(&self, mapping: &Mapping, message: &Message) {
        let Ok(read) = converter::read(mapping, message) else { return };
        let is_empty =
            read.mapped.route.as_ref().is_ok_and(|route| mapping.routes[*route].statements.is_empty());
        let (count, metric) = match is_empty {
            true if !mapping.names(read.mapped.event_type.as_deref()) => &self.unmatched,
            false if !read.has_effect.load(Ordering::Relaxed) => &self.no_rows,
            _ => return self.applied(),
        };
        count.fetch_add(1, Ordering::Relaxed);
        metric.increment(1);
    }
}

/// Prints the totals when they have changed: at first every second, then less and less often. Never returns.
pub(super) async fn report(counts: &Counts, effects: &Effects) {
    let (mut printed, mut interval) = (summary(counts, effects), Duration::from_secs(1));
    // Messages may already have been handled.
    if Outcome::ALL.iter().any(|outcome| counts.get(*outcome) > 0) {
        printed.clear();
    }
    loop {
        tokio::time::sleep(interval).await;
        let current = summary(counts, effects);
        if current != printed {
            output::err(&current);
            (printed, interval) = (current, (interval * 2).min(MAX_INTERVAL));
        }
    }
}

pub(super) fn summary(counts: &Counts, effects: &Effects) -> String {
    let [duplicates, retried, dead_lettered] =
        [Outcome::Duplicate, Outcome::Retried, Outcome::Parked].map(|outcome| counts.get(outcome));
    let [applied, no_rows, unmatched] = [&effects.applied, &effects.no_rows.0, &effects.unmatched.0]
        .map(|count| count.load(Ordering::Relaxed));
    let others =
        [("changed no row", no_rows), ("unmatched", unmatched)].into_iter().filter(|(_, count)| *count > 0);
    let others: String = others.map(|(name, count)| format!(", {name} {count}")).collect();
    format!(
        "applied {applied}, duplicates {duplicates}, retried {retried}, dead-lettered {dead_lettered}{others}"
    )
}
