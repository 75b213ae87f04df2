//! What is stored about a message.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::driver::key_rule::{KEYLESS, KeyRule};
use aftercommit_core::{ConsumerName, FailureClass, Message, MessageId, Subscription};
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;

use super::trigger::Trigger;
use crate::environment;
use crate::store::record::stored_type;

/// The subscription that rows belong to, and the order that it keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scope {
    /// The consumer.
    pub consumer: ConsumerName,
    /// The queue or topic that it reads.
    pub source: String,
    /// Whether a row waits for the earlier rows of its key.
    pub blocks_keys: bool,
    /// Whether it also waits for the earlier dead letters of its key.
    pub dead_letters_block: bool,
    /// Set by a consumer. A row that blocks its own key also blocks the key that this rule gives its message.
    pub key_rule: Option<Arc<KeyRule>>,
}

impl Scope {
    /// Returns the scope of a subscription.
    #[must_use]
    pub fn of(subscription: &Subscription) -> Self {
        Self {
            consumer: subscription.consumer.clone(),
            source: subscription.source.clone(),
            blocks_keys: subscription.retry.blocks_keys(),
            dead_letters_block: subscription.retry.dead_letters_block(),
            key_rule: None,
        }
    }

    /// Whether some keys continue after a dead letter.
    #[must_use]
    pub fn passes_dead_letters(&self) -> bool {
        !self.dead_letters_block || self.key_rule.as_deref().is_some_and(KeyRule::passes_keyless_dead_letters)
    }

    /// Whether a dead letter blocks this ordering key even if it is not provisional.
    #[must_use]
    pub fn dead_letter_blocks(&self, ordering_key: Option<&[u8]>) -> bool {
        let is_keyless = ordering_key.is_some_and(|key| key.starts_with(KEYLESS.as_bytes()));
        if is_keyless { !self.passes_dead_letters() } else { self.dead_letters_block }
    }

    /// Returns the id of a message key.
    #[must_use]
    pub fn key_id(&self, key: &[u8]) -> KeyId {
        self.digest("key", &[Some(key)])
    }

    /// Returns the id under which an aggregate's early events wait. Under their message key they would block the missing event.
    #[must_use]
    pub fn aggregate_key_id(&self, aggregate: &str) -> KeyId {
        self.digest("aggregate", &[Some(aggregate.as_bytes())])
    }

    /// Databases store the result, so it must not change.
    fn digest(&self, kind: &str, parts: &[Option<&[u8]>]) -> KeyId {
        let mut hasher = Sha256::new();
        let scope = [kind, self.consumer.as_str(), &self.source].map(|text| Some(text.as_bytes()));
        for part in scope.iter().chain(parts) {
            hasher.update(part.map_or(u64::MAX, |part| part.len() as u64).to_be_bytes());
            hasher.update(part.unwrap_or_default());
        }
        let hash = hasher.finalize();
        KeyId(u128::from_be_bytes(std::array::from_fn(|index| hash[index])))
    }
}

/// Identifies rows that one instance handles in order: those of a message key, the early events of an aggregate, or one message
/// without a key. It is displayed as 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct KeyId(u128);

impl KeyId {
    /// Parses the displayed form.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        u128::from_str_radix(text, 16).ok().map(Self)
    }

    /// Returns the id under which this key's rows are [set aside](super::RouteWait::SetAside), and for that id the key's own.
    /// Databases store the result, so it must not change.
    #[must_use]
    pub const fn set_aside(self) -> Self {
        Self(!self.0)
    }
}

impl std::fmt::Display for KeyId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Why a message is in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum State {
    /// It arrived while its key was blocked, or was replayed. It runs when it is its turn.
    Waiting,
    /// It failed, and runs again after its delay.
    Retrying,
    /// It waits for an earlier event of its aggregate; see [`sequenced`](crate::sequenced).
    Early,
    /// It is a dead letter.
    Dead,
}

impl State {
    /// Every state.
    pub const ALL: &[Self] = &[Self::Waiting, Self::Retrying, Self::Early, Self::Dead];

    /// The state's name in the table and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Retrying => "retrying",
            Self::Early => "early",
            Self::Dead => "dead",
        }
    }

    /// Returns the state with this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|state| state.as_str() == name)
    }
}

/// A message to store.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Record {
    /// Equal for redeliveries, so that they share one row.
    pub fingerprint: String,
    /// The key by which it is ordered. A row keeps it when the consumer's [rule](Scope::key_rule) changes.
    pub ordering_key: Option<Bytes>,
    /// The id of that key. A message without a key has an id of its own.
    pub key_id: KeyId,
    /// A value that the messages of one partition share; 0 if unknown.
    pub partition: i64,
    /// The id under which its attempts are counted.
    pub message_id: Option<MessageId>,
    /// The event type that the handler saw.
    pub event_type: Option<String>,
    /// The message as the broker delivered it.
    pub message: Arc<Message>,
}

impl Record {
    /// Creates a record. Messages without an id never share a row, nor do different bodies or event types under one id.
    #[must_use]
    pub fn new(scope: &Scope, message: Arc<Message>, id: Option<MessageId>) -> Self {
        let event_type = message.event_type.clone();
        Self::with_type(scope, message, id, event_type)
    }

    /// [`new`](Self::new) for a message whose handler sees `event_type`, which need not be the message's own.
    #[must_use]
    pub fn with_type(
        scope: &Scope,
        message: Arc<Message>,
        id: Option<MessageId>,
        event_type: Option<String>,
    ) -> Self {
        let key = message.key.as_deref();
        let own = match &id {
            Some(id) => {
                let stored = event_type.as_deref().map(stored_type);
                let mut parts = vec![Some(id.as_str().as_bytes()), key, message.body.as_deref()];
                parts.extend(stored.as_deref().map(|text| Some(text.as_bytes())));
                scope.digest("message", &parts)
            }
            None => KeyId(environment::new_uuid().as_u128()),
        };
        Self {
            fingerprint: own.to_string(),
            ordering_key: message.key.clone(),
            key_id: key.map_or(own, |key| scope.key_id(key)),
            partition: 0,
            message_id: id,
            event_type,
            message,
        }
    }

    /// Orders it by `key`, if that is given, instead of the message's own.
    pub(crate) fn ordered_by(self, scope: &Scope, key: Option<Bytes>) -> Self {
        let Some(key) = key.filter(|key| self.ordering_key.as_ref() != Some(key)) else { return self };
        Self { key_id: scope.key_id(&key), ordering_key: Some(key), ..self }
    }
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The class of the failure.
    pub class: FailureClass,
    /// The error, truncated and with control characters escaped.
    pub error: String,
    /// The failures since the first delivery or the last replay, this one included.
    pub failures: Failures,
}

impl Attempt {
    /// Creates an attempt.
    #[must_use]
    pub fn new(class: FailureClass, error: &str, failures: Failures) -> Self {
        Self { class, error: readable(error, MAX_ERROR), failures }
    }
}

/// An event that is ahead of its aggregate's sequence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("event {sequence} of {aggregate:?} is ahead: event {} is missing", last_applied.saturating_add(1))]
#[non_exhaustive]
pub struct Gap {
    /// The aggregate's id in the sequence table.
    pub aggregate: String,
    /// The event's number.
    pub sequence: i64,
    /// The number of the aggregate's last applied event, or 0.
    pub last_applied: i64,
}

/// What becomes of a message whose handler did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transition {
    /// The time until it runs again, or `None` for a dead letter.
    pub delay: Option<Duration>,
    /// The attempt that it spent, if any.
    pub attempt: Option<Attempt>,
    /// For an early event, the gap whose end makes it run before the delay is over.
    pub gap: Option<Gap>,
    /// The error of a transient failure that spent no attempt, in the form of [`Attempt::error`].
    pub error: Option<String>,
    /// What makes it run again by itself.
    pub trigger: Option<Trigger>,
}

impl Transition {
    /// Creates a retry after `delay`, or a dead letter for `None`.
    #[must_use]
    pub const fn failed(attempt: Attempt, delay: Option<Duration>) -> Self {
        Self { delay, attempt: Some(attempt), gap: None, error: None, trigger: None }
    }

    /// The row's new state.
    #[must_use]
    pub const fn state(&self) -> State {
        match (self.delay, &self.gap) {
            (None, _) => State::Dead,
            (_, Some(_)) => State::Early,
            (_, None) => State::Retrying,
        }
    }
}

/// The failures of one message so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failures {
    /// The number of failures, including the latest.
    pub count: u32,
    /// When the first was recorded, by the database's clock.
    pub first_at: OffsetDateTime,
    /// When the last was recorded, by the database's clock.
    pub last_at: OffsetDateTime,
}

impl Failures {
    /// Creates the result of [`Session::record_failure`](crate::store::Session::record_failure).
    #[must_use]
    pub const fn new(count: u32, first_at: OffsetDateTime, last_at: OffsetDateTime) -> Self {
        Self { count, first_at, last_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(source: &str) -> Scope {
        Scope::of(&Subscription::new("billing", source).unwrap())
    }

    #[test]
    fn key_ids_are_stable_and_belong_to_one_source() {
        let id = scope("orders").key_id(b"7");
        assert_eq!(id.to_string(), "067a49e9997d25dfd15b85259a6fe1ab");
        assert_eq!(KeyId::parse(&id.to_string()), Some(id));
        assert_ne!(scope("refunds").key_id(b"7"), id);
        assert_ne!(scope("orders").aggregate_key_id("7"), id);
    }

    #[test]
    fn only_copies_of_an_identified_message_share_a_row() {
        let fingerprint = |body: &'static str, id: &str| {
            Record::new(&scope("orders"), Arc::new(Message::new(body)), MessageId::new(id).ok()).fingerprint
        };
        assert_eq!(fingerprint("a", "1"), fingerprint("a", "1"));
        assert_ne!(fingerprint("a", "1"), fingerprint("b", "1"));
        assert_ne!(fingerprint("a", "1"), fingerprint("a", "2"));
        assert_ne!(fingerprint("a", ""), fingerprint("a", ""));
    }
}
