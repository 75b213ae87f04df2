//! The SQL of sequence tracking.

use sqlx::SqlStr;

use super::options::SqliteInboxOptions;
use crate::sequences;

pub(super) struct Statements {
    pub(super) advance: SqlStr,
    pub(super) last: SqlStr,
    pub(super) record_source: SqlStr,
    pub(super) sources: SqlStr,
}

/// An event that arrives before its aggregate's first also inserts a row, which is rolled back with the failed attempt.
pub(super) const ADVANCE: &str = "INSERT INTO {sequences} AS s (consumer_name, aggregate_id, last_applied) \
    VALUES (?1, ?2, iif(?3 = 1 OR ?4, ?3, 0)) \
    ON CONFLICT (consumer_name, aggregate_id) \
    DO UPDATE SET last_applied = ?3, updated_at = strftime('%Y-%m-%dT%H:%M:%fZ', 'now') \
    WHERE s.last_applied = ?3 - 1 RETURNING last_applied";

const RECORD_SOURCE: &str = "INSERT INTO {aggregates} (consumer_name, aggregate_id, source) VALUES (?1, ?2, ?3) ON CONFLICT DO NOTHING";

impl Statements {
    pub(super) fn new(options: &SqliteInboxOptions) -> Self {
        let tables = options.tables();
        Self {
            advance: tables.sql(ADVANCE),
            last: tables.sql(sequences::LAST),
            record_source: tables.sql(RECORD_SOURCE),
            sources: tables.sql(sequences::SOURCES),
        }
    }
}
