//! The SQL for counters, unclaiming and the store's own transactions.

use sqlx::SqlStr;

use super::options::PgInboxOptions;
use crate::names::{Tables, shared_sql};

pub(super) struct Statements {
    pub(super) begin_durable: SqlStr,
    /// See [`begin_unsynced`].
    pub(super) begin_unsynced: SqlStr,
    pub(super) unclaim: SqlStr,
    pub(super) record_failure: SqlStr,
    pub(super) record_start: SqlStr,
    pub(super) record_first_starts: SqlStr,
    pub(super) forget_starts: SqlStr,
    pub(super) record_dead_letter: SqlStr,
    pub(super) forget: SqlStr,
}

/// Deletes only this transaction's claims, never an earlier inbox record.
const UNCLAIM: &str = "DELETE FROM {messages} WHERE consumer_name = $1 AND message_id = ANY ($2::text[]) \
    AND xmin = pg_current_xact_id_if_assigned()::xid";

const RECORD_FAILURE: &str = "INSERT INTO {attempts} AS a \
    (consumer_name, message_id, failures, first_failed_at, last_failed_at, last_error) \
    VALUES ($1, $2, 1, now(), now(), $3) \
    ON CONFLICT (consumer_name, message_id) DO UPDATE SET \
    failures = least(a.failures, 2147483646) + 1, \
    first_failed_at = coalesce(CASE WHEN a.failures > 0 THEN a.first_failed_at END, excluded.first_failed_at), \
    last_failed_at = excluded.last_failed_at, last_error = excluded.last_error \
    RETURNING failures, first_failed_at, last_failed_at";

const RECORD_START: &str = "INSERT INTO {attempts} AS a (consumer_name, message_id, starts) \
    SELECT $1, $2, 1 WHERE NOT EXISTS \
    (SELECT FROM {messages} WHERE consumer_name = $1 AND message_id = $2) \
    ON CONFLICT (consumer_name, message_id) DO UPDATE SET starts = least(a.starts, 2147483646) + 1 \
    RETURNING starts";

const RECORD_FIRST_STARTS: &str = "INSERT INTO {attempts} AS a (consumer_name, message_id, starts) \
    SELECT $1, unnest($2::text[]), 1 \
    ON CONFLICT (consumer_name, message_id) DO UPDATE SET starts = 1 WHERE a.starts = 0 RETURNING message_id";

/// A row that records no failure is deleted instead of reset.
const FORGET_STARTS: &str = "WITH gone AS (DELETE FROM {attempts} \
    WHERE consumer_name = $1 AND message_id = ANY ($2::text[]) AND last_error IS NULL) \
    UPDATE {attempts} SET starts = 0 WHERE consumer_name = $1 AND message_id = ANY ($2::text[]) AND last_error IS NOT NULL";

const RECORD_DEAD_LETTER: &str =
    "UPDATE {attempts} SET failures = 0, starts = 0 WHERE consumer_name = $1 AND message_id = $2";

const FORGET: &str = "DELETE FROM {attempts} WHERE consumer_name = $1 AND message_id = ANY ($2::text[])";

impl Statements {
    pub(super) fn new(options: &PgInboxOptions, tables: &Tables) -> Self {
        Self {
            // READ COMMITTED avoids 40001 where the application's default isolation level is stricter.
            begin_durable: shared_sql(begin_durable(options)),
            begin_unsynced: shared_sql(begin_unsynced(options)),
            unclaim: tables.sql(UNCLAIM),
            record_failure: tables.sql(RECORD_FAILURE),
            record_start: tables.sql(RECORD_START),
            record_first_starts: tables.sql(RECORD_FIRST_STARTS),
            forget_starts: tables.sql(FORGET_STARTS),
            record_dead_letter: tables.sql(RECORD_DEAD_LETTER),
            forget: tables.sql(FORGET),
        }
    }
}

/// Begins a transaction whose commit is not flushed, for work that is repeated if a server crash loses it.
pub(super) fn begin_unsynced(options: &PgInboxOptions) -> String {
    format!("{}; SET LOCAL synchronous_commit = off", begin_durable(options))
}

pub(super) fn begin_durable(options: &PgInboxOptions) -> String {
    format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", set_local(&timeouts(options)))
}

/// A server parameter and its value.
pub(super) type Setting = (&'static str, u128);

pub(super) const fn timeouts(options: &PgInboxOptions) -> [Setting; 3] {
    [
        ("statement_timeout", options.statement_timeout.as_millis()),
        ("lock_timeout", options.lock_timeout.as_millis()),
        ("idle_in_transaction_session_timeout", options.idle_timeout.as_millis()),
    ]
}

pub(super) fn set_local(settings: &[Setting]) -> String {
    let statements = settings.iter().map(|(name, value)| format!("SET LOCAL {name} = {value}"));
    statements.collect::<Vec<_>>().join("; ")
}
