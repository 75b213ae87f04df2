//! Describes a change for the audit log.

use std::fmt::Debug;

use aftercommit_core::FailureStorage;
use aftercommit_inbox::dead_letters::{IfHandled, Query, State};
use aftercommit_inbox::driver::audit::Change;
use aftercommit_inbox::driver::control::facts::RecordedLoss;
use aftercommit_outbox::admin::{OutboxFilter, Status};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::events::EventAction;
use crate::{Rebuild, Retire};

/// Who makes a change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Operator {
    /// The name.
    pub name: String,
    /// What the operator uses, such as `console` or `cli`.
    pub origin: &'static str,
}

impl Operator {
    /// Creates an operator.
    #[must_use]
    pub fn new(name: impl Into<String>, origin: &'static str) -> Self {
        Self { name: name.into(), origin }
    }
}

/// A change that an operator can make.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Operation<'a> {
    /// Pauses a consumer, for a reason.
    Pause(&'a str, &'a str),
    /// Resumes a consumer.
    Resume(&'a str),
    /// Replays messages.
    Replay(&'a Query, FailureStorage, IfHandled),
    /// Replays messages, including the [overtaken](aftercommit_inbox::dead_letters::Bulk::force_overtaken) dead letters.
    ForcedReplay(&'a Query, FailureStorage, IfHandled),
    /// Discards messages.
    Discard(&'a Query, FailureStorage),
    /// Moves dead letters from the broker to the database.
    Import(&'a Query),
    /// Retries, discards or cancels outbox events.
    Events(EventAction, &'a OutboxFilter),
    /// Deletes or archives a consumer's inbox records that are older than a time.
    Prune(&'a str, OffsetDateTime),
    /// Forgets a consumer's source.
    Forget(&'a str, &'a str),
    /// Dead-letters retrying messages.
    DeadLetter(&'a Query),
    /// Moves a consumer's stored messages from one source to another.
    Move(&'a str, &'a str, &'a str),
    /// Acknowledges these losses of a consumer.
    Acknowledge(&'a str, &'a [RecordedLoss]),
    /// Forgets the relays that are not running.
    ForgetRelays,
    /// Rebuilds a consumer's tables.
    Rebuild(&'a Rebuild),
    /// Retires a consumer, or one of its sources.
    Retire(&'a Retire),
    /// Erases the messages of a key or aggregate that have been handled.
    Erase(&'a str),
    /// Erases them, including the unhandled ones.
    ForcedErase(&'a str),
    /// Forgets a recurring event.
    ForgetRecurring(&'a str),
}

impl Operation<'_> {
    /// What it applies to, in words.
    #[must_use]
    pub fn target(&self) -> String {
        match *self {
            Self::Pause(consumer, "") | Self::Resume(consumer) => format!("consumer {consumer}"),
            Self::Pause(consumer, reason) => format!("consumer {consumer}, because: {reason}"),
            Self::Replay(query, storage, IfHandled::Replay) => {
                messages(query, storage) + ", without checking the inbox"
            }
            Self::Replay(query, storage, IfHandled::Discard) => {
                messages(query, storage) + ", discarding handled ones"
            }
            Self::Replay(query, storage, _) | Self::Discard(query, storage) => messages(query, storage),
            Self::ForcedReplay(query, storage, if_handled) => {
                Self::Replay(query, storage, if_handled).target() + ", including overtaken ones"
            }
            Self::Import(query) => messages(query, FailureStorage::Broker),
            Self::DeadLetter(query) => messages(query, FailureStorage::Database),
            Self::Move(consumer, from, to) => {
                format!("stored messages of {consumer} from {from:?} to {to:?}")
            }
            Self::Events(action, filter) => events(action, filter),
            Self::Prune(consumer, cutoff) => {
                format!("inbox records of {consumer} before {}", cutoff.format(&Rfc3339).unwrap_or_default())
            }
            Self::Forget(consumer, source) => format!("source {source} of {consumer}"),
            Self::Acknowledge(consumer, losses) => {
                let ranges = Vec::from_iter(losses.iter().map(|it| it.loss.to_string()));
                format!("losses of {consumer}: {}", ranges.join("; "))
            }
            Self::Erase(key) => format!("key {key:?}"),
            Self::ForcedErase(key) => format!("key {key:?}, including unhandled messages"),
            Self::ForgetRecurring(name) => format!("recurring event {name}"),
            Self::ForgetRelays => "the relays that are not running".to_owned(),
            Self::Rebuild(Rebuild { consumer, tables, allows_triggers, .. }) => {
                let triggers = if *allows_triggers { ", allowing triggers" } else { "" };
                format!("tables {tables:?} of {consumer}{triggers}")
            }
            Self::Retire(Retire { consumer, source, discards }) => {
                let source = condition("source", source.as_ref());
                let messages = if *discards { ", discarding its messages" } else { "" };
                format!("consumer {consumer}{source}{messages}")
            }
        }
    }

    pub(crate) fn by(&self, operator: &Operator, selected: Option<u64>) -> Change {
        let (action, message_id) = match *self {
            Self::Pause(..) => ("pause", None),
            Self::Resume(_) => ("resume", None),
            Self::Replay(query, ..) | Self::ForcedReplay(query, ..) => ("replay", query.message_id.clone()),
            Self::Discard(query, _) => ("discard", query.message_id.clone()),
            Self::Import(query) => ("import", query.message_id.clone()),
            Self::Events(EventAction::Retry, filter) => ("retry", filter.id.clone()),
            Self::Events(EventAction::Discard | EventAction::DiscardPending, filter) => {
                ("discard", filter.id.clone())
            }
            Self::Events(EventAction::Cancel, filter) => ("cancel", filter.id.clone()),
            Self::DeadLetter(query) => ("dead-letter", query.message_id.clone()),
            Self::Move(..) => ("move", None),
            Self::Prune(..) => ("prune", None),
            Self::Forget(..) | Self::ForgetRelays | Self::ForgetRecurring(_) => ("forget", None),
            Self::Erase(_) | Self::ForcedErase(_) => ("erase", None),
            Self::Acknowledge(..) => ("acknowledge", None),
            Self::Rebuild(_) => ("rebuild", None),
            Self::Retire(_) => ("retire", None),
        };
        let mut change = Change::default();
        (change.operator, change.origin) = (operator.name.clone(), operator.origin.to_owned());
        (change.action, change.target) = (action.to_owned(), self.target());
        (change.message_id, change.selected) = (message_id, selected);
        change
    }
}

fn messages(query: &Query, storage: FailureStorage) -> String {
    let noun = match query.state {
        State::Dead => "dead letters".to_owned(),
        state => format!("{} messages", state.as_str()),
    };
    let consumer = query.consumer.as_deref().unwrap_or("all consumers");
    let place = if storage == FailureStorage::Broker { " at the broker" } else { "" };
    let conditions = [
        condition("source", query.source.as_ref()),
        condition("id", query.message_id.as_ref()),
        condition("position", query.position.as_ref().filter(|_| query.message_id.is_none())),
        condition("class", query.class.map(|class| class.as_str())),
        condition("type", query.event_type.as_ref()),
        condition("key", query.key.as_deref().map(String::from_utf8_lossy)),
        match query.cause.as_deref() {
            Some("") => ", without an error".to_owned(),
            // A cause is an error's text, which may quote a message and would outlast its erasure.
            Some(_) => ", with one cause".to_owned(),
            None => String::new(),
        },
        condition("error containing", query.error.as_ref()),
        condition("older than", query.older_than),
        condition("newer than", query.newer_than),
        condition("aggregate", query.aggregate_id.as_ref()),
        condition("key or aggregate", query.key_or_aggregate.as_ref()),
        condition("correlation id", query.correlation_id.as_ref()),
        condition("rows", query.rows.as_ref()),
    ];
    format!("{noun} of {consumer}{place}{}", conditions.concat())
}

fn events(action: EventAction, filter: &OutboxFilter) -> String {
    let status = if filter.id.is_some() { filter.status } else { filter.status.or(Some(Status::Failed)) };
    let status = if action == EventAction::Cancel { Some("scheduled") } else { status.map(Status::as_str) };
    let status = status.map(|status| format!("{status} ")).unwrap_or_default();
    let conditions = [
        condition("id", filter.id.as_ref()),
        condition("destination", filter.destination.as_ref()),
        condition("type", filter.event_type.as_ref()),
        condition("aggregate", filter.aggregate_id.as_ref()),
        condition("older than", filter.older_than),
        condition("newer than", filter.newer_than),
        condition("key", filter.key.as_deref().map(String::from_utf8_lossy)),
        condition("key or aggregate", filter.key_or_aggregate.as_ref()),
        condition("correlation id", filter.correlation_id.as_ref()),
        condition("ids", filter.ids.as_ref()),
        condition("positions", filter.positions.as_ref()),
    ];
    format!("{status}outbox events{}", conditions.concat())
}

/// `Debug` quotes a text, so that it cannot pass for further conditions.
fn condition(name: &str, value: Option<impl Debug>) -> String {
    value.map(|value| format!(", {name} {value:?}")).unwrap_or_default()
}
