//! Counts the committed messages by their effect.

use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit::Message;
use aftercommit::core::ConsumerName;
use metrics::{Counter, counter};

use crate::{Mapping, Route, converter};

/// Committed messages without an effect, by `reason`.
const NO_EFFECT: &str = "aftercommit_no_effect_total";

/// The counters of one process.
#[derive(Debug)]
pub struct Effects {
    applied: AtomicU64,
    no_rows: NoEffect,
    unmatched: NoEffect,
}

#[derive(Debug)]
struct NoEffect {
    count: AtomicU64,
    metric: Counter,
}

/// The numbers of committed messages.
#[derive(Clone, Copy, Debug)]
pub struct Totals {
    /// They had their effect.
    pub applied: u64,
    /// Their statements affected no row.
    pub no_rows: u64,
    /// An empty `[on."*"]` took them.
    pub unmatched: u64,
}

impl Effects {
    /// Registers the consumer's metrics.
    #[must_use]
    pub fn new(consumer: &ConsumerName) -> Self {
        let no_effect = |reason| NoEffect {
            count: AtomicU64::new(0),
            metric: counter!(NO_EFFECT, "consumer" => consumer.to_string(), "reason" => reason),
        };
        Self { applied: AtomicU64::new(0), no_rows: no_effect("no_rows"), unmatched: no_effect("unmatched") }
    }

    /// Counts a message that had its effect.
    pub fn applied(&self) {
        self.applied.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a message by what its route has done.
    pub fn committed(&self, mapping: &Mapping, message: &Message) {
        let Ok(read) = converter::read(mapping, message) else { return };
        let route = read.mapped.route.as_ref().ok().map(|route| &mapping.routes[*route]);
        let has_effect =
            route.is_some_and(|route| route.is_posted) || read.has_effect.load(Ordering::Relaxed);
        let NoEffect { count, metric } = match route.is_some_and(Route::is_skipped) {
            true if !mapping.names(read.mapped.event_type.as_deref()) => &self.unmatched,
            false if !has_effect => &self.no_rows,
            _ => return self.applied(),
        };
        count.fetch_add(1, Ordering::Relaxed);
        metric.increment(1);
    }

    /// The numbers so far.
    #[must_use]
    pub fn totals(&self) -> Totals {
        Totals {
            applied: self.applied.load(Ordering::Relaxed),
            no_rows: self.no_rows.count.load(Ordering::Relaxed),
            unmatched: self.unmatched.count.load(Ordering::Relaxed),
        }
    }
}
