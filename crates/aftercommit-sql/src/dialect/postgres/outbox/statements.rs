//! The outbox's SQL.

use sqlx::SqlStr;

use super::super::options::PgInboxOptions;
use super::super::statements::{begin_durable, begin_unsynced};
use crate::names::{Tables, shared_sql};

pub(in super::super) struct Statements {
    /// For claiming and completing, which a crash may undo.
    pub(super) begin_unsynced: SqlStr,
    pub(super) begin_durable: SqlStr,
    pub(super) append: SqlStr,
    pub(super) claim: SqlStr,
    pub(super) renew: SqlStr,
    pub(super) complete: SqlStr,
    pub(super) put_back: SqlStr,
    pub(super) prune: SqlStr,
    pub(super) backlog: SqlStr,
}

/// Rows get their positions in the order of the arrays.
const APPEND: &str = "INSERT INTO {events} (event_id, aggregate_id, sequence, event_type, schema_version, trace_id, \
    correlation_id, destination, routing_key, partition_key, headers, native, payload, occurred_at) \
    SELECT event_id, aggregate_id, sequence, event_type, schema_version, trace_id, correlation_id, destination, \
    routing_key, partition_key, headers::json, native::json, payload, coalesce(occurred_at, now()) \
    FROM unnest($1::text[], $2::text[], $3::bigint[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], \
    $9::text[], $10::bytea[], $11::text[], $12::text[], $13::bytea[], $14::timestamptz[]) AS given \
    (event_id, aggregate_id, sequence, event_type, schema_version, trace_id, correlation_id, destination, \
    routing_key, partition_key, headers, native, payload, occurred_at)";

/// For an ordered destination, an event with a sequence is skipped while an earlier event of its aggregate and
/// destination is unpublished. The earlier event looks unpublished whether it is unclaimed, claimed, or locked by an
/// uncommitted claim, so nothing overtakes it.
///
/// A claim that takes the first unpublished event of an aggregate (its *head*) also takes the following ones, up to the
/// first that is not due.
///
/// Rows are joined by `ctid`, so no plan scans the whole table, however wrong its estimates. Nothing sorts them, so the
/// index is read in order and only as far as needed. `IS TRUE` hides the rechecks from the planner: with the statistics of
/// a drained outbox, it would take the index of due events for empty and read all of it instead of the rows by `ctid`.
///
/// `$6` and `$7` are the cursor of the [`ScanHint`](super::scan_hint::ScanHint), `$13` is the byte limit, and the other
/// parameters from `$8` on are filters.
const CLAIM: &str = "WITH heads AS MATERIALIZED ( \
    SELECT e.ctid, aggregate_id, destination, sequence, $4 <> (destination = ANY ($5::text[])) AS ordered, {size} AS size \
    FROM (SELECT ctid AS place FROM {events} WHERE {due} \
    AND (next_attempt_at, position) > (greatest($6, now() - make_interval(secs => $8), '-infinity'), coalesce($7, 0)) \
    AND $9 = ((destination, routing_key) IN (SELECT * FROM unnest($10::text[], $11::text[])) \
    OR destination = ANY ($12::text[])) AND ($14::bool IS NULL OR $14 = (attempts > 0)) \
    ORDER BY next_attempt_at, position) AS front \
    JOIN {events} AS e ON e.ctid = front.place \
    WHERE ({due}) IS TRUE AND (sequence IS NULL OR $4 = (destination = ANY ($5::text[])) OR NOT EXISTS ( \
    SELECT FROM {events} AS earlier WHERE earlier.aggregate_id = e.aggregate_id \
    AND earlier.destination = e.destination AND earlier.sequence < e.sequence AND earlier.published_at IS NULL)) \
    LIMIT $3 FOR UPDATE OF e SKIP LOCKED), \
    behind AS (SELECT behind.ctid, place, behind.size FROM heads CROSS JOIN LATERAL ( \
    SELECT ctid, size, row_number() OVER run AS place, bool_and(is_due) OVER run AS free FROM ( \
    SELECT ctid, sequence, {size} AS size, {due} AS is_due \
    FROM {events} AS later WHERE later.aggregate_id = heads.aggregate_id \
    AND later.destination = heads.destination AND later.sequence > heads.sequence AND later.published_at IS NULL \
    ORDER BY sequence LIMIT $3) AS later WINDOW run AS (ORDER BY sequence)) AS behind \
    WHERE ordered AND heads.sequence IS NOT NULL AND free \
    ORDER BY place LIMIT greatest($3 - (SELECT count(*) FROM heads), 0)), \
    found AS (SELECT ctid, sum(size) OVER (ORDER BY place ROWS UNBOUNDED PRECEDING) - size AS ahead \
    FROM (SELECT ctid, 0 AS place, size FROM heads UNION ALL SELECT ctid, place, size FROM behind) AS all_of_them) \
    UPDATE {events} AS e SET status = 'processing', claim_token = $1, \
    locked_until = now() + make_interval(secs => $2), claims = least(claims, 2147483646) + 1 \
    WHERE ctid = ANY (ARRAY(SELECT ctid FROM found WHERE ahead < $13)) AND ({due}) IS TRUE \
    RETURNING position, next_attempt_at, event_id, sequence, attempts, claims, destination, routing_key, event_type, \
    schema_version, aggregate_id, trace_id, correlation_id, partition_key, headers::text, native::text, payload, \
    occurred_at";

/// Unpublished and due, with no lease or an expired one.
const DUE: &str =
    "outcome IS NULL AND next_attempt_at <= now() AND (locked_until IS NULL OR locked_until <= now())";

/// Does not read the payload.
const SIZE: &str = "coalesce(octet_length(payload), 0)";

const RENEW: &str = "WITH done AS (UPDATE {events} SET locked_until = now() + make_interval(secs => $2) \
    WHERE event_id = ANY ($3::text[]) AND status = 'processing' AND claim_token = $1 RETURNING 1) \
    SELECT count(*) FROM done";

const COMPLETE: &str = "WITH done AS (UPDATE {events} SET status = 'published', published_at = now(), \
    claim_token = NULL, locked_until = NULL, last_error = NULL \
    WHERE event_id = ANY ($2::text[]) AND status = 'processing' AND claim_token = $1 RETURNING 1) \
    SELECT count(*) FROM done";

const PUT_BACK: &str = "WITH done AS (UPDATE {events} AS e \
    SET status = CASE WHEN is_final THEN 'failed' ELSE 'pending' END, \
    attempts = least(e.attempts, 2147483646) + counts::int, last_error = coalesce(error, last_error), \
    next_attempt_at = CASE WHEN after > 0 THEN now() + make_interval(secs => after) ELSE next_attempt_at END, \
    claim_token = NULL, locked_until = NULL \
    FROM unnest($2::text[], $3::float8[], $4::bool[], $5::bool[], $6::text[]) \
    AS given (id, after, counts, is_final, error) \
    WHERE event_id = id AND status = 'processing' AND claim_token = $1 RETURNING 1) \
    SELECT count(*) FROM done";

const PRUNE: &str = "WITH old AS MATERIALIZED (SELECT event_id FROM {events} \
    WHERE published_at >= coalesce($3, '-infinity') AND published_at < now() - make_interval(secs => $1) \
    ORDER BY published_at LIMIT $2 FOR UPDATE SKIP LOCKED), \
    gone AS (DELETE FROM {events} AS e USING old WHERE e.event_id = old.event_id RETURNING published_at) \
    SELECT count(*), max(published_at) FROM gone";

/// Each retry moves an event's due time, so a delayed event's age counts from `occurred_at`. The events with the
/// longest delays have been retried most, so a sample of them gives the oldest age.
const BACKLOG: &str = "SELECT (SELECT count(*) FROM {events} WHERE outcome IS NULL), \
    (SELECT count(*) FROM {events} WHERE outcome = 'failed'), \
    coalesce(greatest((SELECT extract(epoch FROM now() - next_attempt_at)::float8 FROM {events} WHERE {due} \
    ORDER BY next_attempt_at LIMIT 1), \
    (SELECT extract(epoch FROM now() - min(occurred_at))::float8 FROM (SELECT occurred_at FROM {events} \
    WHERE outcome IS NULL AND next_attempt_at > now() ORDER BY next_attempt_at DESC LIMIT 1000) AS put_off)), 0)";

/// Forces the index plan. A plan made for an empty outbox keeps scanning the whole table until the next ANALYZE: two
/// seconds per claim at 40,000 events. Disabling plan types inflates the estimated cost, which would trigger seconds of
/// JIT compilation.
const BY_INDEX: &str = "SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL enable_seqscan = off; \
    SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL enable_sort = off; SET LOCAL jit = off";

impl Statements {
    pub(in super::super) fn new(options: &PgInboxOptions, tables: &Tables) -> Self {
        let sql = |text: &str| tables.sql(&text.replace("{due}", DUE).replace("{size}", SIZE));
        let by_index = |begin: &str| shared_sql(format!("{begin}; {BY_INDEX}"));
        Self {
            begin_unsynced: by_index(&begin_unsynced(options)),
            begin_durable: by_index(&begin_durable(options)),
            append: sql(APPEND),
            claim: sql(CLAIM),
            renew: sql(RENEW),
            complete: sql(COMPLETE),
            put_back: sql(PUT_BACK),
            prune: sql(PRUNE),
            backlog: sql(BACKLOG),
        }
    }
}
