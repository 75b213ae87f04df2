//! Assembles `claim.sql` from its parts.

use crate::outbox_claim::BEFORE_ALL;
use crate::outbox_size::Sizes;

const SIZES: Sizes = Sizes { payload: "octet_length(payload)", zero: "0", json_to_text: "" };

pub(super) const CLAIM: &str = include_str!("claim.sql");

/// The last event of a full window. It has the parameters of [`CLAIM`].
pub(super) const WINDOW_END: &str =
    "SELECT next_attempt_at, position FROM ({window} LIMIT 1 OFFSET ?14 - 1) WHERE ?16 IS NOT NULL";

/// The placeholders of both statements, each before those that it contains.
const PARTS: [(&str, &str); 12] = [
    // The position of the queue's next event. `min` would return NULL if either kind has none.
    (
        "{next}",
        "nullif(min(coalesce((SELECT position FROM {sequenced} AND {queue} AND sequence > q.last_sequence \
         ORDER BY sequence LIMIT 1), {after_all}), \
         coalesce((SELECT position FROM {unsequenced} AND {queue} AND position > q.last_position \
         AND (claims > 0 OR next_attempt_at <= strftime('%Y-%m-%dT%H:%M:%fZ', 'now')) ORDER BY position LIMIT 1), {after_all})), \
         {after_all})",
    ),
    (
        "{advance}",
        "coalesce(sequence, q.last_sequence) AS last_sequence, iif(sequence IS NULL, position, q.last_position) AS last_position",
    ),
    // Two ranges, so that the index is entered at the cursor even if many events have its due time.
    (
        "{window}",
        "{due_events} AND next_attempt_at = ?12 AND position > ?13 \
         UNION ALL {due_events} AND next_attempt_at > max(coalesce(?12, ''), {since}) ORDER BY next_attempt_at, position",
    ),
    (
        "{due_events}",
        "SELECT next_attempt_at, position, aggregate_id, destination FROM {events} WHERE {due} AND {filters}",
    ),
    ("{queue}", "aggregate_id = q.aggregate_id AND destination = q.destination"),
    (
        "{sequenced}",
        "{events} INDEXED BY \"{prefix}outbox_events_unsent\" WHERE published_at IS NULL AND sequence IS NOT NULL",
    ),
    (
        "{unsequenced}",
        "{events} INDEXED BY \"{prefix}outbox_append_order\" \
         WHERE published_at IS NULL AND coalesce(sequence, 0) = 0 AND aggregate_id IS NOT NULL",
    ),
    ("{first}", "ORDER BY aggregate_id, destination LIMIT 1"),
    (
        "{filters}",
        "?7 = ((destination, routing_key) IN (SELECT json_extract(value, '$[0]'), json_extract(value, '$[1]') FROM json_each(?8)) \
         OR destination IN (SELECT value FROM json_each(?9))) AND (?11 IS NULL OR ?11 = (attempts > 0))",
    ),
    ("{since}", "coalesce(strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '-' || ?6 || ' seconds'), '')"),
    ("{before_all}", BEFORE_ALL),
    ("{after_all}", "9223372036854775807"),
];

pub(super) fn template(statement: &str) -> String {
    let sql = statement
        .replace("{size}", &SIZES.total())
        .replace("{size of e}", &SIZES.total().replace("(destination)", "(e.destination)"))
        .replace("{columns}", &SIZES.columns("?16"));
    PARTS.iter().fold(sql, |sql, (name, part)| sql.replace(name, part))
}
