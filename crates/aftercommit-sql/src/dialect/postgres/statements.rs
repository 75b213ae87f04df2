//! The SQL, with our tables' names filled in.

use std::sync::Arc;

use sqlx::AssertSqlSafe;

use super::options::PgInboxOptions;
use crate::names::Tables;

/// Text that is ours but for names that [`crate::names`] checked.
pub(super) type Sql = AssertSqlSafe<Arc<str>>;

pub(super) struct Statements {
    begin_durable: Arc<str>,
    begin_unsynced: Arc<str>,
    unclaim: Arc<str>,
    record_failure: Arc<str>,
    record_start: Arc<str>,
    record_first_starts: Arc<str>,
    forget_starts: Arc<str>,
    forget: Arc<str>,
}

/// Only what this transaction claimed: what was handled earlier must not be forgotten.
const UNCLAIM: &str = "DELETE FROM {messages} WHERE consumer_name = $1 AND message_id = ANY ($2::text[]) \
    AND xmin = pg_current_xact_id_if_assigned()::xid";

const RECORD_FAILURE: &str = "INSERT INTO {attempts} AS a \
    (consumer_name, message_id, failures, first_failed_at, last_failed_at, last_error) \
    VALUES ($1, $2, 1, now(), now(), $3) \
    ON CONFLICT (consumer_name, message_id) DO UPDATE SET \
    failures = least(a.failures, 2147483646) + 1, \
    first_failed_at = coalesce(a.first_failed_at, excluded.first_failed_at), \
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

/// A row without failures has nothing left to say.
const FORGET_STARTS: &str = "WITH gone AS (DELETE FROM {attempts} \
    WHERE consumer_name = $1 AND message_id = ANY ($2::text[]) AND failures = 0) \
    UPDATE {attempts} SET starts = 0 WHERE consumer_name = $1 AND message_id = ANY ($2::text[]) AND failures > 0";

const FORGET: &str = "DELETE FROM {attempts} WHERE consumer_name = $1 AND message_id = $2";

impl Statements {
    pub(super) fn new(options: &PgInboxOptions, tables: &Tables) -> Self {
        let sql = |text: &str| Arc::from(tables.fill(text));
        let limits = set_local(&timeouts(options));
        Self {
            // Counting must not fail with 40001 because the application's default is stricter.
            begin_durable: format!("BEGIN ISOLATION LEVEL READ COMMITTED; {limits}").into(),
            begin_unsynced: begin_unsynced(options).into(),
            unclaim: sql(UNCLAIM),
            record_failure: sql(RECORD_FAILURE),
            record_start: sql(RECORD_START),
            record_first_starts: sql(RECORD_FIRST_STARTS),
            forget_starts: sql(FORGET_STARTS),
            forget: sql(FORGET),
        }
    }

    pub(super) fn begin_durable(&self) -> Sql {
        safe(&self.begin_durable)
    }

    /// For what may be lost in a crash of the server, because it is done again then.
    pub(super) fn begin_unsynced(&self) -> Sql {
        safe(&self.begin_unsynced)
    }

    pub(super) fn unclaim(&self) -> Sql {
        safe(&self.unclaim)
    }

    pub(super) fn record_failure(&self) -> Sql {
        safe(&self.record_failure)
    }

    pub(super) fn record_start(&self) -> Sql {
        safe(&self.record_start)
    }

    pub(super) fn record_first_starts(&self) -> Sql {
        safe(&self.record_first_starts)
    }

    pub(super) fn forget_starts(&self) -> Sql {
        safe(&self.forget_starts)
    }

    pub(super) fn forget(&self) -> Sql {
        safe(&self.forget)
    }
}

pub(super) fn safe(sql: &Arc<str>) -> Sql {
    AssertSqlSafe(Arc::clone(sql))
}

/// Begins what may be lost in a crash of the server, because it is done again then.
pub(super) fn begin_unsynced(options: &PgInboxOptions) -> String {
    let limits = set_local(&timeouts(options));
    format!("BEGIN ISOLATION LEVEL READ COMMITTED; {limits}; SET LOCAL synchronous_commit = off")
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
