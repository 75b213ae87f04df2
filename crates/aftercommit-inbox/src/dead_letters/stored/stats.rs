//! Counts of stored messages.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use time::OffsetDateTime;

use super::entry::serialize_time;
use crate::dead_letters::DeadLetter;
use crate::failures::cause;

/// The result of [`StoredFailures::stats`](super::StoredFailures::stats).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Stats {
    /// The number of matches, including those of causes beyond the limit.
    pub total: u64,
    /// The causes, the most frequent first.
    pub causes: Vec<Cause>,
    /// The messages that are not dead.
    pub backlogs: Vec<Backlog>,
}

/// A consumer's messages whose last failures have the same class and [`cause`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Cause {
    /// The consumer.
    pub consumer: String,
    /// The class.
    pub failure_class: Option<String>,
    /// The cause. As a [filter](crate::dead_letters::DeadLetterFilter::error), it matches all of these messages.
    pub cause: Option<String>,
    /// The number of messages.
    pub count: u64,
    /// One of their errors.
    pub example: Option<String>,
    /// The earliest of their last failures.
    #[serde(serialize_with = "serialize_time")]
    pub oldest: Option<OffsetDateTime>,
    /// The latest of them.
    #[serde(serialize_with = "serialize_time")]
    pub newest: Option<OffsetDateTime>,
}

/// The stored messages of one subscription that have yet to run, by [state](crate::failures::State).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Backlog {
    /// The consumer.
    pub consumer: String,
    /// The queue or topic that it reads.
    pub source: String,
    /// Messages of blocked keys, and replayed ones.
    pub waiting: u64,
    /// Messages that wait for their next attempt.
    pub retrying: u64,
    /// Events that wait for their predecessor.
    pub early: u64,
    /// For how long the longest-waiting due key has been without an instance.
    pub overdue_seconds: u64,
}

/// Computes the [`Stats`] of dead letters at a broker.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct StatsBuilder(BTreeMap<(String, Option<String>, Option<String>), Cause>);

impl StatsBuilder {
    /// Counts a dead letter of this consumer.
    pub fn add(&mut self, consumer: &str, dead_letter: &DeadLetter) {
        let key = (
            consumer.to_owned(),
            dead_letter.class.map(|class| class.to_string()),
            dead_letter.error.as_deref().map(cause),
        );
        let group = self.0.entry(key).or_insert_with_key(|key| {
            let (consumer, failure_class, cause) = key.clone();
            Cause { consumer, failure_class, cause, example: dead_letter.error.clone(), ..Cause::default() }
        });
        group.count += 1;
        group.oldest = group.oldest.into_iter().chain(dead_letter.last_failed_at).min();
        group.newest = group.newest.max(dead_letter.last_failed_at);
    }

    /// Returns the totals, with at most `limit` causes.
    #[must_use]
    pub fn finish(self, limit: usize) -> Stats {
        let mut causes = Vec::from_iter(self.0.into_values());
        let total = causes.iter().map(|cause| cause.count).sum();
        causes.sort_by_key(|cause| Reverse(cause.count));
        causes.truncate(limit);
        Stats { total, causes, backlogs: Vec::new() }
    }
}
