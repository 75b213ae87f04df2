//! The published messages and their expected outcomes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::{Destination, Message, Outgoing, Publisher};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::environment::Environment;

/// The time between two batches.
const EVERY: Duration = Duration::from_millis(100);
/// How many keys share the messages that do not fail.
const KEYS: usize = 60;

/// What a message makes its handler do.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    /// Write one row.
    Plain,
    /// The same after two failed attempts.
    Flaky,
    /// Fail with an invariant violation.
    Invariant,
    /// Nothing: the body is not JSON.
    Broken,
}

impl Kind {
    /// It becomes a dead letter.
    pub(super) const fn is_dead_lettered(self) -> bool {
        matches!(self, Self::Broken | Self::Invariant)
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Body {
    pub(super) kind: Kind,
}

pub(super) fn kind(number: usize) -> Kind {
    match number % 40 {
        7 => Kind::Broken,
        19 => Kind::Invariant,
        11 | 31 => Kind::Flaky,
        _ => Kind::Plain,
    }
}

pub(super) fn id(number: usize) -> String {
    format!("evt-{number:07}")
}

/// Publishes a message, and retries with the same id until it is confirmed.
pub(super) async fn send(publisher: &dyn Publisher, to: Destination, number: usize) {
    let outgoing = Outgoing::new(to, Message::new(body(number)).with_id(id(number)));
    while let Err(error) = publisher.publish(outgoing.clone()).await {
        assert!(error.is_retryable(), "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The inverse of [`id`].
pub(super) fn number(id: &str) -> Option<usize> {
    id.strip_prefix("evt-")?.parse().ok()
}

/// The ordering key. Retried messages are overtaken, so each has a unique key.
pub(super) fn key(number: usize) -> String {
    match kind(number) {
        Kind::Flaky => id(number),
        Kind::Plain | Kind::Invariant | Kind::Broken => format!("key-{:02}", number / 7 % KEYS),
    }
}

/// The input of the Python producers: `ID <tab> KEY <tab> VALUE`.
pub(super) fn lines(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{}\t{}\t{}\n", id(number), key(number), body(number))).collect()
}

pub(super) fn body(number: usize) -> String {
    match kind(number) {
        Kind::Broken => "{".to_owned(),
        kind => serde_json::to_string(&Body { kind }).expect("valid JSON"),
    }
}

/// How many ids were published, and how many are known to be applied.
#[derive(Debug, Default)]
pub(super) struct Load {
    published: AtomicUsize,
    applied: AtomicUsize,
}

impl Load {
    pub(super) fn published(&self) -> usize {
        self.published.load(Ordering::SeqCst)
    }

    pub(super) fn record_applied(&self, count: usize) {
        self.applied.store(count, Ordering::SeqCst);
    }

    fn is_far_ahead(&self, max_backlog: usize) -> bool {
        // A twentieth of the messages is dead-lettered and never applied.
        self.published() > self.applied.load(Ordering::SeqCst) + max_backlog + self.published() / 20
    }

    /// The published ids that must have an effect, or that must be dead letters.
    pub(super) fn ids(&self, dead_letters: bool) -> impl Iterator<Item = String> {
        (0..self.published()).filter(move |number| kind(*number).is_dead_lettered() == dead_letters).map(id)
    }
}

/// Publishes until stopped, finishing the current batch.
pub(super) async fn publish(load: Arc<Load>, environment: Arc<Environment>, stop: CancellationToken) {
    let pace = environment.subject.pace();
    let mut next = Instant::now();
    while stop.run_until_cancelled(sleep_until(next)).await.is_some() {
        next = Instant::now() + EVERY;
        if load.is_far_ahead(pace.max_backlog) {
            continue;
        }
        let batch = load.published()..load.published() + pace.batch;
        environment.subject.publish(batch.clone()).await;
        load.published.store(batch.end, Ordering::SeqCst);
    }
    environment.subject.flush().await;
}
