//! The SQL for claims, the proof and counters.

use sqlx::SqlStr;

use super::options::SqliteInboxOptions;

pub(super) struct Statements {
    pub(super) claim: SqlStr,
    pub(super) prove: SqlStr,
    pub(super) unclaim: SqlStr,
    pub(super) record_failure: SqlStr,
    pub(super) record_start: SqlStr,
    pub(super) record_first_starts: SqlStr,
    pub(super) delete_starts: SqlStr,
    pub(super) forget_starts: SqlStr,
    pub(super) record_dead_letter: SqlStr,
    pub(super) forget: SqlStr,
}

/// Takes the write lock up front: upgrading a read transaction fails without waiting for the busy timeout.
pub(super) const BEGIN: &str = "BEGIN IMMEDIATE";

/// Ignores only conflicts on this key. `WHERE true` keeps SQLite from parsing `ON CONFLICT` as a join condition.
pub(super) const CLAIM: &str = "INSERT INTO {messages} (consumer_name, message_id) \
    SELECT ?1, value FROM json_each(?2) WHERE true \
    ON CONFLICT (consumer_name, message_id) DO NOTHING RETURNING message_id";

/// Counts the claims. The hooks show whether this is still the transaction that made them.
const PROVE: &str = "SELECT count(*) FROM json_each(?2) AS given CROSS JOIN {messages} AS m \
    ON m.consumer_name = ?1 AND m.message_id = given.value";

const UNCLAIM: &str =
    "DELETE FROM {messages} WHERE consumer_name = ?1 AND message_id IN (SELECT value FROM json_each(?2))";

pub(super) const RECORD_FAILURE: &str = "INSERT INTO {attempts} AS a \
    (consumer_name, message_id, failures, first_failed_at, last_failed_at, last_error) \
    VALUES (?1, ?2, 1, strftime('%Y-%m-%dT%H:%M:%fZ', 'now'), strftime('%Y-%m-%dT%H:%M:%fZ', 'now'), ?3) \
    ON CONFLICT (consumer_name, message_id) DO UPDATE SET \
    failures = min(a.failures, 2147483646) + 1, \
    first_failed_at = coalesce(CASE WHEN a.failures > 0 THEN a.first_failed_at END, excluded.first_failed_at), \
    last_failed_at = excluded.last_failed_at, last_error = excluded.last_error \
    RETURNING failures, first_failed_at, last_failed_at";

pub(super) const RECORD_START: &str = "INSERT INTO {attempts} AS a (consumer_name, message_id, starts) \
    SELECT ?1, ?2, 1 WHERE NOT EXISTS \
    (SELECT 1 FROM {messages} WHERE consumer_name = ?1 AND message_id = ?2) \
    ON CONFLICT (consumer_name, message_id) DO UPDATE SET starts = min(a.starts, 2147483646) + 1 \
    RETURNING starts";

const RECORD_FIRST_STARTS: &str = "INSERT INTO {attempts} AS a (consumer_name, message_id, starts) \
    SELECT ?1, value, 1 FROM json_each(?2) WHERE true \
    ON CONFLICT (consumer_name, message_id) DO UPDATE SET starts = 1 WHERE a.starts = 0 RETURNING message_id";

/// A row that records no failure is deleted instead of reset.
const DELETE_STARTS: &str = "DELETE FROM {attempts} \
    WHERE consumer_name = ?1 AND message_id IN (SELECT value FROM json_each(?2)) AND last_error IS NULL RETURNING 1";

const FORGET_STARTS: &str = "UPDATE {attempts} SET starts = 0 \
    WHERE consumer_name = ?1 AND message_id IN (SELECT value FROM json_each(?2))";

const RECORD_DEAD_LETTER: &str =
    "UPDATE {attempts} SET failures = 0, starts = 0 WHERE consumer_name = ?1 AND message_id = ?2";

const FORGET: &str =
    "DELETE FROM {attempts} WHERE consumer_name = ?1 AND message_id IN (SELECT value FROM json_each(?2))";

impl Statements {
    pub(super) fn new(options: &SqliteInboxOptions) -> Self {
        let tables = options.tables();
        Self {
            claim: tables.sql(CLAIM),
            prove: tables.sql(PROVE),
            unclaim: tables.sql(UNCLAIM),
            record_failure: tables.sql(RECORD_FAILURE),
            record_start: tables.sql(RECORD_START),
            record_first_starts: tables.sql(RECORD_FIRST_STARTS),
            delete_starts: tables.sql(DELETE_STARTS),
            forget_starts: tables.sql(FORGET_STARTS),
            record_dead_letter: tables.sql(RECORD_DEAD_LETTER),
            forget: tables.sql(FORGET),
        }
    }
}
