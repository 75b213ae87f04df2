//! Counts the different messages that have failed since the last success, leaving out those that are known to be bad.
//!
//! A message is bad if it still fails after a later call succeeded at its first try. Other successes prove nothing about it: a slow
//! call may have begun before the outage, and a retry that succeeds shows only that the service is intermittent.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};

use aftercommit_core::MessageId;
use tokio::time::Instant;

/// Enough for the probes of three days.
const MAX_REMEMBERED: usize = 1 << 16;

#[derive(Default)]
pub(super) struct Streak {
    len: u32,
    number: u64,
    /// When the latest call began that succeeded at its first try.
    healthy_at: Option<Instant>,
    hasher: RandomState,
    /// By the hash of the id.
    failed: HashMap<u64, Failures>,
    oldest_first: VecDeque<u64>,
}

struct Failures {
    first_at: Instant,
    /// The number of the last streak in which it failed.
    streak: Option<u64>,
}

impl Streak {
    pub(super) const fn len(&self) -> u32 {
        self.len
    }

    pub(super) fn has_failed(&self, id: &MessageId) -> bool {
        self.failed.contains_key(&self.hasher.hash_one(id))
    }

    /// Records a failure, and returns the new length.
    pub(super) fn add(&mut self, id: &MessageId) -> u32 {
        let hash = self.hasher.hash_one(id);
        let failures = self.failed.entry(hash).or_insert_with(|| {
            self.oldest_first.push_back(hash);
            Failures { first_at: Instant::now(), streak: None }
        });
        let counts = failures
            .streak
            .replace(self.number)
            .is_none_or(|last| last != self.number && Some(failures.first_at) > self.healthy_at);
        self.len = self.len.saturating_add(counts.into());
        if self.failed.len() > MAX_REMEMBERED
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.failed.remove(&oldest);
        }
        self.len
    }

    /// Records a success. Returns whether a later one could still show that a message is bad.
    pub(super) fn end(&mut self, id: &MessageId, began: Instant) -> bool {
        (self.len, self.number) = (0, self.number + 1);
        if !self.has_failed(id) {
            self.healthy_at = self.healthy_at.max(Some(began));
        }
        self.oldest_first.back().and_then(|newest| self.failed.get(newest)).map(|failures| failures.first_at)
            > self.healthy_at
    }
}
