//! The outbox's SQL.

use sqlx::SqlStr;

use super::super::options::PgInboxOptions;
use super::super::prepared::Literal;
use super::super::proof::HAS_STANDBYS;
use super::super::statements::{applies, timeouts};
use super::claim_sql;
use crate::names::{Tables, shared_sql};
use crate::outbox_sql::{Backend, OutboxSql};
use crate::repeated::{Target, Variants};

pub(in super::super) struct Statements {
    /// For completing and pruning, which are repeated if a crash or failover undoes them.
    pub(super) begin_unsynced: SqlStr,
    /// Returns a row if commits wait for standbys.
    pub(super) begin_durable: SqlStr,
    /// The first key of the advisory locks that limit the commits waiting for a standby.
    pub(super) waiter_key: String,
    pub(super) append: Variants<SqlStr>,
    pub(super) schedule: Variants<SqlStr>,
    pub(super) cancel: SqlStr,
    pub(super) find: SqlStr,
    pub(super) scheduler_lock: String,
    /// The key of the advisory lock that each move shares.
    pub(super) moves_key: String,
    pub(super) claim: SqlStr,
    /// Like `claim`, but it only locks the events, and returns no payload.
    #[cfg(feature = "pgqueue")]
    pub(super) lock: SqlStr,
    pub(super) renew: SqlStr,
    pub(super) complete: SqlStr,
    pub(super) put_back: SqlStr,
    pub(super) prune: SqlStr,
}

/// Rows get their positions in the order of the arrays.
const INSERT: &str = "INSERT INTO {table} (event_id, aggregate_id, {when}, event_type, schema_version, trace_id, \
    correlation_id, destination, routing_key, partition_key, headers, native, payload, occurred_at) \
    SELECT event_id, aggregate_id, {value}, event_type, schema_version, trace_id, correlation_id, destination, \
    routing_key, partition_key, headers::json, native::json, payload, coalesce(occurred_at, now()) \
    FROM unnest($1::text[], $2::text[], $3::bigint[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], \
    $9::text[], $10::bytea[], $11::text[], $12::text[], $13::bytea[], $14::timestamptz[]) AS given \
    (event_id, aggregate_id, sequence, event_type, schema_version, trace_id, correlation_id, destination, \
    routing_key, partition_key, headers, native, payload, occurred_at)";

/// Unpublished and due, with no lease or an expired one.
const DUE: &str =
    "outcome IS NULL AND next_attempt_at <= now() AND (locked_until IS NULL OR locked_until <= now())";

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
    WHERE published_at >= coalesce($3, '-infinity') AND published_at < least(now() - make_interval(secs => $1), $4) \
    ORDER BY published_at LIMIT $2 FOR UPDATE SKIP LOCKED), \
    gone AS (DELETE FROM {events} AS e USING old WHERE e.event_id = old.event_id RETURNING published_at) \
    SELECT count(*), max(published_at) FROM gone";

/// Forces the index plan. A plan made for an empty outbox keeps scanning the whole table until the next ANALYZE: two
/// seconds per claim at 40,000 events. Disabling plan types inflates the estimated cost, which would trigger seconds of
/// JIT compilation.
const BY_INDEX: [(&str, &str); 6] = [
    ("plan_cache_mode", "force_generic_plan"),
    ("enable_seqscan", "off"),
    ("enable_hashjoin", "off"),
    ("enable_mergejoin", "off"),
    ("enable_sort", "off"),
    ("jit", "off"),
];

/// Begins a transaction, and returns a row if `condition` holds.
fn begin(options: &PgInboxOptions, further: &[(&'static str, &str)], condition: &str) -> SqlStr {
    let timeouts = timeouts(options).map(|(name, millis)| (name, millis.to_string()));
    let others = BY_INDEX.iter().chain(further).map(|(name, value)| (*name, (*value).to_owned()));
    let settings = applies(timeouts.into_iter().chain(others));
    shared_sql(format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT WHERE CASE WHEN {settings} THEN false ELSE {condition} END"
    ))
}

impl Statements {
    pub(in super::super) fn new(options: &PgInboxOptions, tables: &Tables) -> Self {
        let sql = |text: &str| tables.sql(&text.replace("{due}", DUE));
        let insert = |table, when, value| {
            INSERT.replace("{table}", table).replace("{when}", when).replace("{value}", value)
        };
        let append = insert("{events}", "sequence", "sequence");
        let schedule = insert("{scheduled}", "not_before", "$15::text::timestamptz");
        let lock_key = |table| {
            format!("hashtextextended({}, 0)", Literal::text(&format!("aftercommit {table}")).into_sql())
        };
        Self {
            begin_unsynced: begin(options, &[("synchronous_commit", "off")], "false"),
            begin_durable: begin(options, &[], HAS_STANDBYS),
            waiter_key: format!("({})::regclass", Literal::text(&tables.events).into_sql()),
            append: Variants::new(Backend::Postgres, Target::Events, "{events}", |clause| {
                sql(&format!("{append}{clause}"))
            }),
            schedule: Variants::new(Backend::Postgres, Target::Scheduled, "{scheduled}", |clause| {
                sql(&format!("{schedule}{clause}"))
            }),
            cancel: shared_sql(OutboxSql::for_tables(Backend::Postgres, tables).cancel),
            find: sql("SELECT event_id FROM {events} WHERE event_id = ANY ($1::text[])"),
            scheduler_lock: format!("(SELECT pg_try_advisory_xact_lock({}))", lock_key(&tables.scheduled)),
            moves_key: lock_key(&tables.events),
            claim: sql(&claim_sql::template(claim_sql::LEASE, "$25")),
            #[cfg(feature = "pgqueue")]
            lock: sql(&claim_sql::template(claim_sql::LOCK, "-1")),
            renew: sql(RENEW),
            complete: sql(COMPLETE),
            put_back: sql(PUT_BACK),
            prune: sql(PRUNE),
        }
    }
}
