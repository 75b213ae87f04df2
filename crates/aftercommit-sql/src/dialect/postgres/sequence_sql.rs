//! The SQL of sequence tracking.

use sqlx::SqlStr;

use crate::names::Tables;
use crate::sequences;

pub(super) struct Statements {
    pub(super) advance: SqlStr,
    pub(super) last: SqlStr,
    pub(super) sources: SqlStr,
}

/// ON CONFLICT locks the row and sees the latest committed value, or fails to serialize if that is outside the
/// snapshot. An event that arrives before its aggregate's first also inserts a row, so that concurrent transactions
/// conflict on it. That row is rolled back with the failed attempt.
const ADVANCE: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) \
    VALUES ($1, $2, CASE WHEN $3::bigint = 1 OR $4::bool THEN $3 ELSE 0 END) \
    ON CONFLICT (consumer_name, aggregate_id) DO UPDATE SET last_applied = $3, updated_at = now() \
    WHERE s.last_applied = $3 - 1 RETURNING last_applied";

const RECORD_SOURCE: &str = "recorded AS (INSERT INTO {aggregates} (consumer_name, aggregate_id, source) \
    SELECT $1, $2, $5 FROM advanced WHERE last_applied = $3 ON CONFLICT DO NOTHING)";

impl Statements {
    pub(super) fn new(tables: &Tables) -> Self {
        Self {
            advance: tables.sql(&format!(
                "WITH advanced AS ({ADVANCE}), {RECORD_SOURCE} SELECT last_applied FROM advanced"
            )),
            last: tables.sql(sequences::LAST),
            sources: tables.sql(sequences::SOURCES),
        }
    }
}
