//! Stored messages as operators see them, and their JSON.

use std::borrow::Cow;
use std::sync::Arc;

use aftercommit_core::driver::message;
use aftercommit_core::{Message, MessageId};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Cursor;
use crate::dead_letters::{DeadLetter, Seen};
use crate::environment;
use crate::failures::State;

/// The result of [`StoredFailures::list`](super::StoredFailures::list).
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Page {
    /// The matches.
    pub letters: Vec<FailureEntry>,
    /// Where the next page begins, if there is one.
    pub next: Option<Cursor>,
}

/// A dead letter or waiting message, without its body.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FailureEntry {
    /// The row's id, which is also its [`DeadLetter::position`]. 0 for a dead letter at a broker.
    #[serde(skip)]
    pub row: i64,
    /// Its diagnostics.
    #[serde(flatten)]
    pub letter: DeadLetter,
    /// The queue or topic that its consumer reads.
    pub source: String,
    /// Its state.
    pub state: State,
    /// When its row was written.
    #[serde(serialize_with = "serialize_time")]
    pub stored_at: Option<OffsetDateTime>,
    /// When its delay ends. `None` for a dead letter.
    #[serde(serialize_with = "serialize_time")]
    pub due_at: Option<OffsetDateTime>,
}

impl FailureEntry {
    /// Creates the entry of a dead letter.
    #[must_use]
    pub fn new(dead_letter: DeadLetter, source: impl Into<String>) -> Self {
        Self {
            row: 0,
            letter: dead_letter,
            source: source.into(),
            state: State::Dead,
            stored_at: None,
            due_at: None,
        }
    }
}

/// An entry with its message and history.
///
/// Its serialised form loses nothing: `body` and `key` are text or base64, as `bodyForm` and `keyForm` specify, and `envelope` is
/// the [rest of the message](message::json).
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Detail {
    /// The entry.
    #[serde(flatten)]
    pub entry: FailureEntry,
    /// The message.
    #[serde(flatten, serialize_with = "serialize_message")]
    pub message: Arc<Message>,
    /// What happened to it, the oldest first. A very long history lacks its beginning.
    pub history: Vec<HistoryItem>,
}

impl Detail {
    /// Creates a detail.
    #[must_use]
    pub const fn new(entry: FailureEntry, message: Arc<Message>, history: Vec<HistoryItem>) -> Self {
        Self { entry, message, history }
    }

    /// Describes a dead letter at a broker, which records only the last failure.
    #[must_use]
    pub fn of(seen: Seen, source: impl Into<String>) -> Self {
        let history = Vec::from_iter(HistoryItem::last_failure(&seen.letter));
        Self::new(FailureEntry::new(seen.letter, source), seen.message, history)
    }
}

/// A failed attempt, an operator's action, or the arrival of the next message of a dead letter's key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryItem {
    /// When it happened, in RFC 3339.
    pub at: Option<String>,
    /// `replayed`, `imported`, `moved`, `dead-lettered` or `followed`. `None` for a failed attempt.
    pub action: Option<String>,
    /// The attempt's number since the first delivery or the last replay.
    pub attempt: Option<i64>,
    /// The failure's class.
    pub class: Option<String>,
    /// The error.
    pub error: Option<String>,
    /// For `followed`: the id of that next message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub successor: Option<String>,
    /// For `followed`: its event type, because a message of another type may have the same id.
    #[serde(rename = "successorType", skip_serializing_if = "Option::is_none")]
    pub successor_type: Option<String>,
    /// For `replayed`: why it ran again by itself. `None` if an operator replayed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// For a failed attempt: whether it was spent on a quiet source, so that an outage may have caused it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub provisional: bool,
}

impl HistoryItem {
    /// Describes an action that happens now.
    #[must_use]
    pub fn action(name: &str) -> Self {
        Self { at: rfc3339(Some(environment::now_utc())), action: Some(name.to_owned()), ..Self::default() }
    }

    /// Describes the failure that a dead letter records, if any.
    #[must_use]
    pub fn last_failure(dead_letter: &DeadLetter) -> Option<Self> {
        let class = Some(dead_letter.class?.to_string());
        Some(Self {
            at: rfc3339(dead_letter.last_failed_at),
            attempt: dead_letter.attempts,
            class,
            error: dead_letter.error.clone(),
            ..Self::default()
        })
    }
}

impl Serialize for DeadLetter {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (origin, (key, key_form)) = (self.origin.as_ref(), self.key.as_deref().map(encode).unzip());
        let (ordering_key, ordering_key_form) = self.ordering_key.as_deref().map(encode).unzip();
        let object = json!({
            "messageId": self.message_id.as_ref().map(MessageId::as_str),
            "eventType": self.event_type,
            "aggregateId": self.aggregate_id,
            "key": key,
            "keyForm": key_form,
            "orderingKey": ordering_key,
            "orderingKeyForm": ordering_key_form,
            "occurredAt": rfc3339(self.occurred_at),
            "failureClass": self.class.map(|class| class.as_str()),
            "lastError": self.error,
            "attempts": self.attempts,
            "firstFailedAt": rfc3339(self.first_failed_at),
            "lastFailedAt": rfc3339(self.last_failed_at),
            "consumer": self.consumer,
            "originalDestination": origin.map(|origin| &origin.destination),
            "originalRoutingKey": origin.and_then(|origin| origin.routing_key.as_ref()),
            "originalPosition": origin.and_then(|origin| origin.position.as_ref()),
            "brokerCommands": self.commands,
            "position": self.position,
            "bodyBytes": self.size,
        });
        object.serialize(serializer)
    }
}

fn serialize_message<S: Serializer>(message: &Message, serializer: S) -> Result<S::Ok, S::Error> {
    let envelope: Value =
        serde_json::from_str(&message::json::encode(message)).map_err(serde::ser::Error::custom)?;
    let (body, form) = message.body.as_deref().map(encode).unzip();
    json!({ "envelope": envelope, "body": body, "bodyForm": form }).serialize(serializer)
}

/// Returns the bytes as a string, and the name of its form.
fn encode(bytes: &[u8]) -> (Cow<'_, str>, &'static str) {
    std::str::from_utf8(bytes)
        .map_or_else(|_| (BASE64_STANDARD.encode(bytes).into(), "base64"), |text| (text.into(), "text"))
}

fn rfc3339(time: Option<OffsetDateTime>) -> Option<String> {
    time?.format(&Rfc3339).ok()
}

#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
pub(crate) fn serialize_time<S: Serializer>(
    time: &Option<OffsetDateTime>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    rfc3339(*time).serialize(serializer)
}
