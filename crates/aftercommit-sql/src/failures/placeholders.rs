//! The SQL of [placeholders](super::marks).

use aftercommit_inbox::retention::MAX_AGE;

use super::marks::{PLACEHOLDER, PROVISIONAL_DEAD};
use crate::executor::{Dialect, list};

/// What an earlier release's tools show as a placeholder's error.
const EXPLANATION: &str =
    "this copy keeps the key of a dead letter blocked; discard it after replaying or discarding that";

/// Whether a row is a message of its own.
pub(crate) fn is_message() -> String {
    format!("coalesce(last_applied, 0) > {PLACEHOLDER}")
}

/// Whether a row is a placeholder.
pub(super) fn is_placeholder() -> String {
    format!("state = 'retrying' AND last_applied <= {PLACEHOLDER}")
}

/// The id of the dead letter of a placeholder with this mark.
pub(super) fn dead_letter_of(mark: &str) -> String {
    format!("{PLACEHOLDER} - {mark}")
}

/// Adds the placeholder of a dead letter whose key is locked. Its sequence puts it ahead of the rows that already wait.
pub(super) fn insert(dialect: &Dialect, dead_letter: i64) -> String {
    const COPIED: &str =
        "consumer_name, source, event_type, key_id, stored_at, size, message_key, envelope, body";
    let never = dialect.clock.after(MAX_AGE);
    let explanation = (dialect.text)(EXPLANATION);
    let copied = list(COPIED.split(", ").map(|column| format!("d.{column}")));
    let fingerprint = format!("'placeholder-{dead_letter}'");
    format!(
        "INSERT INTO {{failures}} (fingerprint, state, sequence, due_at, last_applied, last_error, {COPIED}) \
         SELECT {fingerprint}, 'retrying', -1, {never}, {}, {explanation}, {copied} FROM {{failures}} AS d \
         WHERE d.id = {dead_letter} AND d.state = 'dead' AND d.last_applied = {PROVISIONAL_DEAD} \
         AND NOT EXISTS (SELECT 1 FROM {{failures}} AS p WHERE p.fingerprint = {fingerprint})",
        PLACEHOLDER - dead_letter
    )
}

/// Deletes the placeholders of these dead letters, whose keys are locked.
pub(super) fn delete(dialect: &Dialect, dead_letters: &[i64]) -> String {
    let fingerprints = dead_letters.iter().map(|id| format!("'placeholder-{id}'"));
    format!(
        "{} AND NOT {}",
        dialect.delete("{failures}", "by_fingerprint", "fingerprint", fingerprints),
        is_message()
    )
}
