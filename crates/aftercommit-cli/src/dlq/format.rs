//! Formats dead letters as a table, a list of fields or JSON.

use aftercommit::core::dead_letter::{MAX_FIELD, readable};
use aftercommit::inbox::letters::Letter;
use serde_json::{Value, json};

use crate::table::{MAX_CELL, aligned, at, or_dash, to_the_second};

const HEAD: [&str; 6] = ["ID", "TYPE", "CLASS", "ATTEMPTS", "LAST FAILED", "ERROR"];

pub(super) fn id(letter: &Letter) -> String {
    letter.message_id.as_ref().map_or_else(|| "-".to_owned(), |id| readable(id.as_str(), MAX_FIELD))
}

pub(super) fn table(letters: &[Letter]) -> Vec<String> {
    let row = |letter: &Letter| {
        [
            id(letter),
            or_dash(letter.event_type.clone()),
            or_dash(letter.class.map(|class| class.to_string())),
            or_dash(letter.attempts.map(|attempts| attempts.to_string())),
            or_dash(to_the_second(letter.last_failed_at)),
            or_dash(letter.error.as_deref().map(|error| readable(error, MAX_CELL))),
        ]
    };
    aligned(HEAD, letters.iter().map(row))
}

/// The labelled fields that have a value.
pub(super) fn fields(letter: &Letter) -> Vec<(&'static str, String)> {
    let origin = letter.origin.as_ref();
    let found = [
        ("message id", letter.message_id.as_ref().map(|_| id(letter))),
        ("event type", letter.event_type.clone()),
        ("aggregate id", letter.aggregate_id.clone()),
        ("occurred at", at(letter.occurred_at)),
        ("failure class", letter.class.map(|class| class.to_string())),
        ("last error", letter.error.clone()),
        ("attempts", letter.attempts.map(|attempts| attempts.to_string())),
        ("first failed at", at(letter.first_failed_at)),
        ("last failed at", at(letter.last_failed_at)),
        ("consumer", letter.consumer.clone()),
        ("published to", origin.map(|origin| origin.destination.clone())),
        ("routing key", origin.and_then(|origin| origin.routing_key.clone())),
        ("first position", origin.and_then(|origin| origin.position.clone())),
        ("broker commands", letter.commands.clone()),
        ("position", letter.position.clone()),
    ];
    found.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

pub(super) fn object(letter: &Letter) -> Value {
    let origin = letter.origin.as_ref();
    json!({
        "messageId": letter.message_id.as_ref().map(|id| id.as_str()),
        "eventType": letter.event_type,
        "aggregateId": letter.aggregate_id,
        "occurredAt": at(letter.occurred_at),
        "failureClass": letter.class.map(|class| class.as_str()),
        "lastError": letter.error,
        "attempts": letter.attempts,
        "firstFailedAt": at(letter.first_failed_at),
        "lastFailedAt": at(letter.last_failed_at),
        "consumer": letter.consumer,
        "originalDestination": origin.map(|origin| &origin.destination),
        "originalRoutingKey": origin.and_then(|origin| origin.routing_key.as_ref()),
        "originalPosition": origin.and_then(|origin| origin.position.as_ref()),
        "brokerCommands": letter.commands,
        "position": letter.position,
        "bodyBytes": letter.size,
    })
}
