//! Formats dead letters as a table or a list of fields.

use aftercommit::core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit::inbox::dead_letters::{DeadLetter, FailureEntry};
use aftercommit::inbox::driver::dead_letters::{Detail, HistoryItem};

use crate::table::{MAX_CELL, aligned, at, or_dash, to_the_second};

const HEAD: [&str; 6] = ["ID", "TYPE", "CLASS", "ATTEMPTS", "LAST FAILED", "ERROR"];

pub(super) fn id(letter: &DeadLetter) -> String {
    letter.message_id.as_ref().map_or_else(|| "-".to_owned(), |id| readable(id.as_str(), MAX_FIELD))
}

/// With `names_consumers`, the first column is the consumer.
pub(super) fn table(entries: &[FailureEntry], names_consumers: bool) -> Vec<String> {
    let row = |FailureEntry { letter, .. }: &FailureEntry| {
        [
            id(letter),
            or_dash(letter.event_type.clone()),
            or_dash(letter.class.map(|class| class.to_string())),
            or_dash(letter.attempts.map(|attempts| attempts.to_string())),
            or_dash(to_the_second(letter.last_failed_at)),
            or_dash(letter.error.as_deref().map(|error| readable(error, MAX_CELL))),
        ]
    };
    let lines = aligned(HEAD, entries.iter().map(row));
    if !names_consumers {
        return lines;
    }
    let rows = entries
        .iter()
        .zip(&lines[1..])
        .map(|(entry, line)| [or_dash(entry.letter.consumer.clone()), line.clone()]);
    aligned(["CONSUMER", &lines[0]], rows)
}

/// The labelled fields that have a value.
pub(super) fn fields(Detail { entry, history, .. }: &Detail) -> Vec<(&'static str, String)> {
    let (letter, origin) = (&entry.letter, entry.letter.origin.as_ref());
    let ordering_key = letter.ordering_key.as_ref().filter(|_| letter.ordering_key != letter.key);
    let found = [
        ("message id", letter.message_id.as_ref().map(|_| id(letter))),
        ("event type", letter.event_type.clone()),
        ("aggregate id", letter.aggregate_id.clone()),
        ("ordering key", ordering_key.map(|key| readable(&String::from_utf8_lossy(key), MAX_FIELD))),
        ("occurred at", at(letter.occurred_at)),
        ("failure class", letter.class.map(|class| class.to_string())),
        ("last error", letter.error.clone()),
        ("attempts", letter.attempts.map(|attempts| attempts.to_string())),
        ("first failed at", at(letter.first_failed_at)),
        ("last failed at", at(letter.last_failed_at)),
        ("consumer", letter.consumer.clone()),
        ("source", Some(entry.source.clone())),
        ("state", Some(entry.state.as_str().to_owned())),
        ("due at", at(entry.due_at)),
        ("published to", origin.map(|origin| origin.destination.clone())),
        ("routing key", origin.and_then(|origin| origin.routing_key.clone())),
        ("first position", origin.and_then(|origin| origin.position.clone())),
        ("broker commands", letter.commands.clone()),
        ("position", letter.position.clone()),
    ];
    found
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .chain(history_fields(history))
        .collect()
}

/// One field for each item. Only the first has a label.
pub(crate) fn history_fields(history: &[HistoryItem]) -> impl Iterator<Item = (&'static str, String)> {
    let lines = history.iter().cloned().map(|item| {
        let [at, attempt, class, error] =
            [item.at, item.attempt.map(|n| n.to_string()), item.class, item.error].map(or_dash);
        let successor =
            item.successor.map(|id| format!(" by {}", readable(&id, MAX_FIELD))).unwrap_or_default();
        let reason = item.reason.map(|reason| format!(" by itself: {}", readable(&reason, MAX_FIELD)));
        let context = if item.provisional { " on a quiet source" } else { "" };
        let failure = || format!("attempt {attempt} failed{context} ({class}): {error}");
        format!("{at} {}{successor}{}", item.action.unwrap_or_else(failure), reason.unwrap_or_default())
    });
    std::iter::once("history").chain(std::iter::repeat("")).zip(lines)
}
