//! Assembles `claim.sql` from its parts.

use super::heads::{MAX_AGE, MIN_KEY};
use crate::outbox_claim::BEFORE_ALL;

/// The next events of the queue `q` after a key. A scheduled event without a sequence is not in its queue yet.
const NEXT: &str = "CASE WHEN q.by_sequence THEN ARRAY(SELECT ctid FROM {events} WHERE {sequenced} AND {queue} \
    AND sequence > {key} ORDER BY destination, sequence LIMIT {count}) \
    ELSE ARRAY(SELECT ctid FROM {events} WHERE {unsequenced} AND {queue} AND position > {key} \
    AND (claims > 0 OR next_attempt_at <= clock_timestamp()) ORDER BY destination, position LIMIT {count}) END";

/// The other placeholders of the statement, each before those that it contains.
///
/// Rows are reached by `ctid`, so no plan scans the whole table, however wrong its estimates. `IS TRUE` hides the rechecks from the
/// planner: with the statistics of a drained outbox, it would take the index of due events for empty and read all of it.
/// Likewise, ordering by a range of one destination rules out the unique index of sequences, which also holds published events.
const PARTS: [(&str, &str); 11] = [
    // Whether the last full lookup of `q` saw the event as due. Transaction ids in rows wrap around at 2^32.
    (
        "{was_due}",
        "((xmin::text::bigint - q.horizon) & 2147483648 <> 0 AND next_attempt_at <= q.verified_at)",
    ),
    (
        "{due_events}",
        "FROM {events} WHERE {due} AND {filters} AND (next_attempt_at, position) \
         >= ((SELECT next_attempt_at FROM first_due), (SELECT position FROM first_due)) ORDER BY next_attempt_at, position",
    ),
    // NULL for an event that is in no queue.
    (
        "{by_sequence}",
        "CASE WHEN aggregate_id IS NULL OR $4 = (destination = ANY ($5::text[])) THEN NULL WHEN sequence IS NOT NULL THEN true \
         WHEN attempts = 0 AND EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass($17) AND indisvalid) THEN false \
         END AS by_sequence",
    ),
    ("{queue}", "aggregate_id = q.aggregate_id AND destination BETWEEN q.destination AND q.destination"),
    ("{sequenced}", "published_at IS NULL AND sequence IS NOT NULL"),
    ("{unsequenced}", "outcome IS NULL AND sequence IS NULL AND aggregate_id IS NOT NULL AND attempts = 0"),
    ("{first}", "ORDER BY aggregate_id, destination LIMIT 1"),
    (
        "{locked}",
        "ctid AS place, aggregate_id, destination, q.by_sequence, coalesce(sequence, position) AS key, {size} AS size",
    ),
    // It does not read the payload.
    ("{size}", "coalesce(octet_length(payload), 0)"),
    (
        "{filters}",
        "$9 = ((destination, routing_key) IN (SELECT * FROM unnest($10::text[], $11::text[])) \
         OR destination = ANY ($12::text[])) AND ($14::bool IS NULL OR $14 = (attempts > 0))",
    ),
    ("{since}", "coalesce(now() - make_interval(secs => $8), '-infinity')"),
];

pub(super) fn template() -> String {
    let next = |count, key| NEXT.replace("{count}", count).replace("{key}", key);
    let sql = include_str!("claim.sql")
        .replace("{head}", &next("1", BEFORE_ALL))
        .replace("{head from anchor}", &next("1", "q.anchor - 1"))
        .replace("{next 10}", &next("10", "q.key"))
        .replace("{max_age}", &MAX_AGE.as_secs().to_string())
        .replace("{min_key}", &MIN_KEY.to_string());
    PARTS.iter().fold(sql, |sql, (name, part)| sql.replace(name, part))
}
