//! The SQL of sequence tracking.

use std::sync::OnceLock;

use sqlx::SqlStr;

use crate::names::Tables;
use crate::sequences;

pub(super) struct Statements {
    pub(super) advance: SqlStr,
    pub(super) last: SqlStr,
    pub(super) skip: SqlStr,
    pub(super) advance_from: SqlStr,
    pub(super) sources: SqlStr,
    pub(super) records_sources: OnceLock<bool>,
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

/// Runs after an advance that changed nothing, which has locked the row.
const LAST: &str = "SELECT last_applied FROM {sequences} WHERE consumer_name = $1 AND aggregate_id = $2";

const SKIP: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) VALUES ($1, $2, $3) \
    ON CONFLICT (consumer_name, aggregate_id) DO UPDATE SET last_applied = excluded.last_applied, updated_at = now() \
    WHERE s.last_applied < excluded.last_applied RETURNING 1";

impl Statements {
    pub(super) fn new(tables: &Tables) -> Self {
        Self {
            advance: tables.sql(ADVANCE),
            last: tables.sql(LAST),
            skip: tables.sql(SKIP),
            advance_from: tables.sql(&format!(
                "WITH advanced AS ({ADVANCE}), {RECORD_SOURCE} SELECT last_applied FROM advanced"
            )),
            sources: tables.sql(sequences::SOURCES),
            records_sources: OnceLock::new(),
        }
    }
}
