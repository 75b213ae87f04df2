//! The published messages and their expected outcomes.

use std::ops::Range;
use std::time::Duration;

use aftercommit_core::{Destination, Message, Outgoing, Publisher};
use serde::{Deserialize, Serialize};

/// How many keys share the messages that do not fail.
const KEYS: usize = 60;

/// What a message makes its handler do.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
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
    pub(crate) const fn is_dead_lettered(self) -> bool {
        matches!(self, Self::Broken | Self::Invariant)
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Body {
    pub(crate) kind: Kind,
}

pub(crate) fn kind(number: usize) -> Kind {
    match number % 40 {
        7 => Kind::Broken,
        19 => Kind::Invariant,
        11 | 31 => Kind::Flaky,
        _ => Kind::Plain,
    }
}

pub(crate) fn id(number: usize) -> String {
    format!("evt-{number:07}")
}

/// Publishes a message, and retries with the same id until it is confirmed.
pub(crate) async fn send(publisher: &dyn Publisher, to: Destination, number: usize) {
    let outgoing = Outgoing::new(to, Message::new(body(number)).with_id(id(number)));
    while let Err(error) = publisher.publish(outgoing.clone()).await {
        assert!(error.is_retryable(), "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The inverse of [`id`].
pub(crate) fn number(id: &str) -> Option<usize> {
    id.strip_prefix("evt-")?.parse().ok()
}

/// The ordering key. Retried messages are overtaken, so each has a unique key.
pub(crate) fn key(number: usize) -> String {
    match kind(number) {
        Kind::Flaky => id(number),
        Kind::Plain | Kind::Invariant | Kind::Broken => format!("key-{:02}", number / 7 % KEYS),
    }
}

/// The input of the Python producers: `ID <tab> KEY <tab> VALUE`.
pub(crate) fn lines(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{}\t{}\t{}\n", id(number), key(number), body(number))).collect()
}

pub(crate) fn body(number: usize) -> String {
    match kind(number) {
        Kind::Broken => "{".to_owned(),
        kind => serde_json::to_string(&Body { kind }).expect("valid JSON"),
    }
}

/// Those of the first `published` messages that must be dead letters, or that must have an effect.
pub(crate) fn numbers(published: usize, dead_letters: bool) -> impl Iterator<Item = usize> {
    (0..published).filter(move |number| kind(*number).is_dead_lettered() == dead_letters)
}
