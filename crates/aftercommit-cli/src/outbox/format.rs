//! Formats outbox events as a table, a list of fields or JSON.

use aftercommit::core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit::outbox::admin::{OutboxEntry, Status};
use serde_json::{Value, json};

use crate::table::{MAX_CELL, aligned, at, or_dash, to_the_second};

const HEAD: [&str; 7] = ["ID", "TYPE", "DESTINATION", "STATUS", "ATTEMPTS", "OCCURRED", "DETAIL"];

fn field(text: &str) -> String {
    readable(text, MAX_FIELD)
}

fn optional(text: Option<&String>) -> Option<String> {
    text.map(|text| field(text))
}

pub(super) fn label(entry: &OutboxEntry) -> String {
    format!("{} ({})", field(&entry.id), or_dash(optional(entry.event_type.as_ref())))
}

/// The library reports a scheduled event as pending.
pub(super) fn status(status: Status, is_scheduled: bool) -> String {
    if is_scheduled { "scheduled" } else { status.as_str() }.to_owned()
}

pub(super) fn table(entries: &[OutboxEntry], scheduled: &[OutboxEntry]) -> Vec<String> {
    let row = |entry: &OutboxEntry, is_scheduled| {
        [
            field(&entry.id),
            or_dash(entry.event_type.as_deref().map(short)),
            destination(entry),
            status(entry.status, is_scheduled),
            entry.attempts.to_string(),
            or_dash(to_the_second(entry.occurred_at)),
            detail(entry),
        ]
    };
    aligned(HEAD, entries.iter().map(|it| row(it, false)).chain(scheduled.iter().map(|it| row(it, true))))
}

/// Truncates for a table cell; `show` prints the full text.
fn short(text: &str) -> String {
    readable(text, MAX_CELL)
}

/// Exchange and routing key, or a topic.
fn destination(entry: &OutboxEntry) -> String {
    match (destination_name(&entry.destination.name), &*entry.destination.routing_key) {
        (name, "") => name,
        (name, key) => format!("{name} {}", short(key)),
    }
}

/// An exchange or topic, or a dash for the default exchange.
pub(super) fn destination_name(name: &str) -> String {
    if name.is_empty() { "-".to_owned() } else { short(name) }
}

/// Explains the event's status.
fn detail(entry: &OutboxEntry) -> String {
    let error = entry.last_error.as_deref().map(|error| readable(error, MAX_CELL));
    let time = |time| or_dash(to_the_second(time));
    let state = match (entry.status, &entry.waits_for) {
        (Status::Published, _) => Some(format!("published {}", time(entry.published_at))),
        (Status::Processing, _) => Some(format!("held until {}", time(entry.held_until))),
        // "Behind", not "blocked by": if the relay keeps no order, the event is published anyway.
        (Status::Pending, Some(earlier)) => {
            Some(format!("behind {}, due {}", field(earlier), time(entry.next_attempt_at)))
        }
        (Status::Failed, Some(earlier)) => Some(format!("behind {}", field(earlier))),
        (Status::Pending, None) => Some(format!("due {}", time(entry.next_attempt_at))),
        (Status::Failed, None) => entry.holds_up.as_deref().map(|next| format!("ahead of {}", field(next))),
    };
    or_dash(state.into_iter().chain(error).reduce(|state, error| format!("{state}; {error}")))
}

/// The labelled fields that have a value.
pub(super) fn fields(entry: &OutboxEntry, is_scheduled: bool) -> Vec<(&'static str, String)> {
    let found = [
        ("event id", Some(field(&entry.id))),
        ("event type", optional(entry.event_type.as_ref())),
        ("status", Some(status(entry.status, is_scheduled))),
        ("last error", entry.last_error.clone()),
        ("attempts", Some(entry.attempts.to_string())),
        ("claims", Some(entry.claims.to_string())),
        ("next attempt at", at(entry.next_attempt_at).filter(|_| entry.status == Status::Pending)),
        ("held by", optional(entry.held_by.as_ref())),
        ("held until", at(entry.held_until)),
        ("published at", at(entry.published_at)),
        ("destination", Some(field(&entry.destination.name))),
        ("routing key", Some(field(&entry.destination.routing_key)).filter(|key| !key.is_empty())),
        ("aggregate id", optional(entry.aggregate_id.as_ref())),
        ("sequence", entry.sequence.map(|sequence| sequence.to_string())),
        ("behind", optional(entry.waits_for.as_ref())),
        ("ahead of", optional(entry.holds_up.as_ref())),
        ("occurred at", at(entry.occurred_at)),
    ];
    found.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

pub(super) fn object(entry: &OutboxEntry) -> Value {
    json!({
        "eventId": entry.id,
        "eventType": entry.event_type,
        "status": entry.status.as_str(),
        "lastError": entry.last_error,
        "attempts": entry.attempts,
        "claims": entry.claims,
        "nextAttemptAt": at(entry.next_attempt_at),
        "heldBy": entry.held_by,
        "heldUntil": at(entry.held_until),
        "publishedAt": at(entry.published_at),
        "destination": entry.destination.name,
        "routingKey": entry.destination.routing_key,
        "aggregateId": entry.aggregate_id,
        "sequence": entry.sequence,
        "waitsFor": entry.waits_for,
        "holdsUp": entry.holds_up,
        "occurredAt": at(entry.occurred_at),
        "bodyBytes": entry.size,
    })
}
