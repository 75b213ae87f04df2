//! Assembles `claim.sql` from its parts.

use super::heads::{MAX_AGE, MIN_KEY};
use crate::outbox_claim::BEFORE_ALL;
use crate::outbox_size::Sizes;

const SIZES: Sizes =
    Sizes { payload: "octet_length(payload)::bigint", zero: "0::bigint", json_to_text: "::text" };

/// What a claim does with the events that it has locked.
pub(super) const LEASE: &str = "UPDATE {events} SET status = 'processing', claim_token = $1, \
    locked_until = now() + make_interval(secs => $2), claims = least(claims, 2147483646) + 1 \
    WHERE ctid = ANY (ARRAY(TABLE within_bytes)) RETURNING {columns}";

/// The same for a move.
#[cfg(feature = "pgqueue")]
pub(super) const LOCK: &str = "SELECT {columns} FROM {events} WHERE ctid = ANY (ARRAY(TABLE within_bytes))";

/// What follows FROM in a query for those events of the queue `q` that have a higher sequence.
const SEQUENCED: &str =
    "{events} WHERE {sequenced} AND {queue} AND sequence > {sequence} ORDER BY destination, sequence";

/// Likewise for those without a sequence. One that was inserted with a later due time is not in its queue yet.
const UNSEQUENCED: &str = "{events} WHERE {unsequenced} AND {queue} AND position > {position} \
    AND (claims > 0 OR next_attempt_at <= clock_timestamp()) ORDER BY destination, position";

/// The next event of the queue.
const NEXT: &str = "(SELECT ctid FROM ((SELECT ctid, position FROM {by sequence} LIMIT 1) \
    UNION ALL (SELECT ctid, position FROM {by position} LIMIT 1)) AS firsts ORDER BY position LIMIT 1)";

/// The next ten events of the queue. An event with a sequence has its turn when it and all lower ones have been inserted.
const FOLLOWING: &str = "ARRAY(SELECT ctid FROM ((SELECT ctid, sequence, \
    max(position) OVER (ORDER BY destination, sequence ROWS UNBOUNDED PRECEDING) AS turn FROM {by sequence} LIMIT 10) \
    UNION ALL (SELECT ctid, NULL, position FROM {by position} LIMIT 10)) AS merged ORDER BY turn, sequence LIMIT 10)";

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
    ("{is_queued}", "aggregate_id IS NOT NULL AND $4 <> (destination = ANY ($5::text[])) AS is_queued"),
    ("{queue}", "aggregate_id = q.aggregate_id AND destination BETWEEN q.destination AND q.destination"),
    ("{sequenced}", "published_at IS NULL AND sequence IS NOT NULL"),
    ("{unsequenced}", "published_at IS NULL AND coalesce(sequence, 0) = 0 AND aggregate_id IS NOT NULL"),
    ("{first}", "ORDER BY aggregate_id, destination LIMIT 1"),
    (
        "{locked}",
        "ctid AS place, aggregate_id, destination, coalesce(sequence, position) AS key, {size} AS size",
    ),
    (
        "{filters}",
        "$9 = ((destination, routing_key) IN (SELECT * FROM unnest($10::text[], $11::text[])) \
         OR destination = ANY ($12::text[])) AND ($14::bool IS NULL OR $14 = (attempts > 0))",
    ),
    ("{since}", "coalesce(now() - make_interval(secs => $8), '-infinity')"),
    ("{before_all}", BEFORE_ALL),
];

/// Completes a lookup with the sequence and the position after which it starts.
fn lookup(sql: &str, sequence: &str, position: &str) -> String {
    sql.replace("{by sequence}", &SEQUENCED.replace("{sequence}", sequence))
        .replace("{by position}", &UNSEQUENCED.replace("{position}", position))
}

/// `take` is [`LEASE`] or `LOCK`. `max_payload` is an expression.
pub(super) fn template(take: &str, max_payload: &str) -> String {
    let columns = format!(
        "next_attempt_at, position, event_id, sequence, attempts, claims, aggregate_id, occurred_at, {}",
        SIZES.columns(max_payload)
    );
    let from_anchor = lookup(
        NEXT,
        "CASE WHEN q.by_sequence THEN q.anchor - 1 ELSE {before_all} END",
        "CASE WHEN q.by_sequence THEN {before_all} ELSE q.anchor - 1 END",
    );
    let sql = include_str!("claim.sql")
        .replace("{take}", &take.replace("{columns}", &columns))
        .replace("{head}", &lookup(NEXT, BEFORE_ALL, BEFORE_ALL))
        .replace("{head from anchor}", &from_anchor)
        .replace("{following}", &lookup(FOLLOWING, "q.last_sequence", "q.last_position"))
        .replace("{max_age}", &MAX_AGE.as_secs().to_string())
        .replace("{min_key}", &MIN_KEY.to_string());
    PARTS.iter().fold(sql, |sql, (name, part)| sql.replace(name, part)).replace("{size}", &SIZES.total())
}
