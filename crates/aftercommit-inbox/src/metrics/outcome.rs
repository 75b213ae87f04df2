//! The outcome of a message, as logs and metrics report it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The outcome of processing a message, as it appears in logs and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// Handled and committed; it is then acknowledged.
    Applied,
    /// Already applied, according to the inbox or the handler; it is acknowledged without effect.
    Duplicate,
    /// Its claim or lease is held elsewhere. It is checked again later, without spending an attempt.
    InFlight,
    /// Failed or interrupted, and released for another attempt.
    Retried,
    /// Rejected by a business rule; it is committed and acknowledged.
    Rejected,
    /// Dead-lettered; it is acknowledged once the dead letter is stored.
    DeadLettered,
}

impl Outcome {
    /// Every outcome.
    pub const ALL: [Self; 6] =
        [Self::Applied, Self::Duplicate, Self::InFlight, Self::Retried, Self::Rejected, Self::DeadLettered];

    /// The outcome's name, as used in the `outcome` label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Duplicate => "duplicate",
            Self::InFlight => "in_flight",
            Self::Retried => "retried",
            Self::Rejected => "rejected",
            Self::DeadLettered => "parked",
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Live counts of a running consumer's deliveries by outcome. Unlike the metrics, they need no recorder.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Counts(pub(crate) Vec<Arc<[AtomicU64; Outcome::ALL.len()]>>);

impl Counts {
    pub(crate) fn new() -> Self {
        Self(vec![Arc::default()])
    }

    /// Returns the number of deliveries with this outcome since the start, over all subscriptions.
    #[must_use]
    pub fn get(&self, outcome: Outcome) -> u64 {
        self.0.iter().map(|counts| counts[outcome as usize].load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn increment(&self, outcome: Outcome) {
        if let Some(counts) = self.0.first() {
            counts[outcome as usize].fetch_add(1, Ordering::Relaxed);
        }
    }
}
