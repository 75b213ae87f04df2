//! Decodes rows of the failure table.

use std::sync::Arc;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{ConsumerName, FailureClass, HeaderValue, Message, MessageId};
use aftercommit_inbox::dead_letters::{DeadLetter, FailureEntry, State};
use aftercommit_inbox::driver::dead_letters::{Detail, HistoryItem};

use crate::executor::{Dialect, Row, list};
use crate::failures::envelope;

/// The columns of an [`entry`]. A [`detail`] has the body and the history after them.
pub(super) fn columns(dialect: &Dialect) -> String {
    format!(
        "id, consumer_name, source, state, message_id, event_type, failure_class, last_error, attempts, message_key, envelope, length(body), {}",
        list(["first_failed_at", "last_failed_at", "stored_at", "due_at"].map(dialect.clock.micros_of))
    )
}

pub(super) fn entry(row: &Row) -> FailureEntry {
    let id = row.int(0).unwrap_or_default();
    let mut letter = diagnostics(row);
    letter.position = Some(id.to_string());
    letter.consumer = text(row, 1);
    letter.message_id = row.text(4).and_then(|id| MessageId::new(id).ok());
    letter.event_type = text(row, 5);
    letter.error = text(row, 7);
    letter.attempts = row.int(8);
    letter.ordering_key = row.bytes(9).map(Vec::from);
    letter.size = row.int(11).and_then(|size| size.try_into().ok());
    letter.first_failed_at = row.time(12);
    letter.last_failed_at = row.time(13);
    let mut entry = FailureEntry::new(letter, row.text(2).unwrap_or_default());
    entry.row = id;
    entry.state = row.text(3).and_then(State::parse).unwrap_or(State::Dead);
    entry.stored_at = row.time(14);
    entry.due_at = row.time(15).filter(|_| entry.state != State::Dead);
    entry
}

/// Derives the origin and the broker commands as for a dead letter at a broker, so that both storages show the same.
fn diagnostics(row: &Row) -> DeadLetter {
    let stored = without_body(row);
    let Some(Ok(consumer)) = row.text(1).map(ConsumerName::new) else { return DeadLetter::of(&stored) };
    let mut marked = Diagnostics::new(consumer, FailureClass::Transient, "").mark(&stored);
    marked.headers.set(header::CLASS, row.text(6).unwrap_or_default());
    if let Some(commands) = stored.headers.get(header::COMMANDS).and_then(HeaderValue::as_str) {
        marked.headers.set(header::COMMANDS, commands);
    }
    DeadLetter::of(&marked)
}

pub(super) fn detail(row: &Row) -> Detail {
    let mut message = without_body(row);
    message.body = row.bytes(16);
    // The first line of a truncated history is incomplete.
    let history = row.text(17).unwrap_or_default().lines().filter_map(|line| serde_json::from_str(line).ok());
    // The start of tracking has no field of an item.
    let history = history.filter(|item: &HistoryItem| *item != HistoryItem::default());
    Detail::new(entry(row), Arc::new(message), history.collect())
}

/// A row with a corrupt envelope must remain visible, so that an operator can discard it.
fn without_body(row: &Row) -> Message {
    let (message, _is_corrupt) = envelope::decode(row.text(10), row.bytes(9));
    message
}

pub(super) fn ids(rows: &[Row]) -> Vec<i64> {
    rows.iter().filter_map(|row| row.int(0)).collect()
}

pub(super) fn text(row: &Row, column: usize) -> Option<String> {
    row.text(column).map(str::to_owned)
}
