//! The outbox's SQL.

use sqlx::SqlStr;

use super::super::options::SqliteInboxOptions;
use super::claim_sql;
use crate::outbox_sql::{Backend, OutboxSql};

pub(super) struct Statements {
    pub(super) producer: OutboxSql,
    /// Takes the write lock, and changes nothing.
    pub(super) lock: SqlStr,
    pub(super) find: SqlStr,
    pub(super) claim: SqlStr,
    pub(super) window_end: SqlStr,
    pub(super) renew: SqlStr,
    pub(super) complete: SqlStr,
    pub(super) put_back: SqlStr,
    pub(super) fail_non_utf8: SqlStr,
    pub(super) prune: SqlStr,
}

/// Unpublished and due, with no lease or an expired one.
const DUE: &str = "outcome IS NULL AND next_attempt_at <= strftime('%Y-%m-%dT%H:%M:%fZ', 'now') \
    AND (locked_until IS NULL OR locked_until <= strftime('%Y-%m-%dT%H:%M:%fZ', 'now'))";

const RENEW: &str = "UPDATE {events} SET locked_until = strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '+' || ?2 || ' seconds') \
    WHERE event_id IN (SELECT value FROM json_each(?3)) AND status = 'processing' AND claim_token = ?1 RETURNING 1";

const COMPLETE: &str = "UPDATE {events} SET status = 'published', \
    published_at = strftime('%Y-%m-%dT%H:%M:%fZ', 'now'), claim_token = NULL, locked_until = NULL, last_error = NULL \
    WHERE event_id IN (SELECT value FROM json_each(?2)) AND status = 'processing' AND claim_token = ?1 RETURNING 1";

const PUT_BACK: &str = "UPDATE {events} SET status = iif(is_final, 'failed', 'pending'), \
    attempts = attempts + counts, last_error = coalesce(error, last_error), claim_token = NULL, locked_until = NULL, \
    next_attempt_at = iif(after > 0, strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '+' || after || ' seconds'), next_attempt_at) \
    FROM (SELECT json_extract(value, '$[0]') AS id, json_extract(value, '$[1]') AS after, \
    json_extract(value, '$[2]') AS counts, json_extract(value, '$[3]') AS is_final, \
    json_extract(value, '$[4]') AS error FROM json_each(?2)) AS given \
    WHERE event_id = id AND status = 'processing' AND claim_token = ?1 RETURNING 1";

const FAIL_NON_UTF8: &str = "UPDATE {events} SET status = 'failed', attempts = attempts + 1, last_error = ?3, \
    claim_token = NULL, locked_until = NULL \
    WHERE position IN (SELECT value FROM json_each(?2)) AND status = 'processing' AND claim_token = ?1 RETURNING 1";

const PRUNE: &str = "DELETE FROM {events} WHERE position IN (SELECT position FROM {events} \
    WHERE published_at < min(strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '-' || ?1 || ' seconds'), \
    strftime('%Y-%m-%dT%H:%M:%fZ', coalesce(?3 / 1000.0, unixepoch() + 1), 'unixepoch')) \
    ORDER BY published_at LIMIT ?2) RETURNING 1";

impl Statements {
    pub(super) fn new(options: &SqliteInboxOptions) -> Self {
        let tables = options.tables();
        let sql = |text: &str| tables.sql(&text.replace("{due}", DUE));
        Self {
            producer: OutboxSql::new(Backend::Sqlite, None, options.prefix.clone()),
            lock: sql("DELETE FROM {scheduled} WHERE 0"),
            find: sql("SELECT event_id FROM {events} WHERE event_id = ?1"),
            claim: sql(&claim_sql::template(claim_sql::CLAIM)),
            window_end: sql(&claim_sql::template(claim_sql::WINDOW_END)),
            renew: sql(RENEW),
            complete: sql(COMPLETE),
            put_back: sql(PUT_BACK),
            fail_non_utf8: sql(FAIL_NON_UTF8),
            prune: sql(PRUNE),
        }
    }
}
