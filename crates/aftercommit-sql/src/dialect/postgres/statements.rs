//! The SQL for unclaiming and the store's own transactions.

use aftercommit_inbox::driver::store::CLAIM_LOCK_TIMEOUT;
use sqlx::SqlStr;

use super::options::PgInboxOptions;
use crate::names::{Tables, shared_sql};

pub(super) struct Statements {
    pub(super) begin_durable: SqlStr,
    pub(super) unclaim: SqlStr,
}

/// Deletes only this transaction's claims, never an earlier inbox record.
const UNCLAIM: &str = "DELETE FROM {messages} WHERE consumer_name = $1 AND message_id = ANY ($2::text[]) \
    AND xmin = pg_current_xact_id_if_assigned()::xid";

impl Statements {
    pub(super) fn new(options: &PgInboxOptions, tables: &Tables) -> Self {
        Self {
            // READ COMMITTED avoids 40001 where the application's default isolation level is stricter.
            begin_durable: shared_sql(begin_durable(options)),
            unclaim: tables.sql(UNCLAIM),
        }
    }
}

pub(super) fn begin_durable(options: &PgInboxOptions) -> String {
    format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", set_local(&timeouts(options)))
}

/// A server parameter and its value.
pub(super) type Setting = (&'static str, u128);

pub(crate) const fn timeouts(options: &PgInboxOptions) -> [Setting; 3] {
    [
        ("statement_timeout", options.statement_timeout.as_millis()),
        ("lock_timeout", options.lock_timeout.as_millis()),
        ("idle_in_transaction_session_timeout", options.idle_timeout.as_millis()),
    ]
}

pub(super) fn claim_lock_timeout(options: &PgInboxOptions) -> Setting {
    ("lock_timeout", options.lock_timeout.min(CLAIM_LOCK_TIMEOUT).as_millis())
}

/// A condition that applies the settings to its transaction, in one statement. It never holds.
pub(super) fn applies<V: std::fmt::Display>(settings: impl IntoIterator<Item = (&'static str, V)>) -> String {
    let calls = settings.into_iter().map(|(name, value)| format!("set_config('{name}', '{value}', true)"));
    format!("concat({}) = ''", calls.collect::<Vec<_>>().join(", "))
}

pub(super) fn set_local(settings: &[Setting]) -> String {
    let statements = settings.iter().map(|(name, value)| format!("SET LOCAL {name} = {value}"));
    statements.collect::<Vec<_>>().join("; ")
}
