//! The last statement before COMMIT.
//!
//! PostgreSQL reports success for COMMIT in a failed transaction and outside any transaction. The proof raises an error
//! instead, so a COMMIT that follows it in the same query does not run. Plain SQL cannot choose a SQLSTATE, so each check uses
//! an operation that fails with a code of its own.

use aftercommit_inbox::Fault;
use futures_util::TryStreamExt as _;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Row};

use super::fault;

/// Fails with 22P02 when the marker has been reset, and with 42704 when this server process never had it.
pub(super) const SAME_TRANSACTION: &str = "SELECT current_setting('aftercommit.begun')::bool";

/// `chr(0)` fails with 54000.
const DURABLE: &str = ", chr(CASE current_setting('synchronous_commit') WHEN 'off' THEN 0 \
    WHEN 'local' THEN (current_setting('synchronous_standby_names') = '')::int ELSE 1 END)";

/// The claims of one transaction.
#[derive(Default)]
pub(super) struct Claims {
    /// The `ctid` of each inserted row, as the server wrote it. The proof takes no parameters, and these keep message ids out of
    /// its text.
    rows: Vec<String>,
    /// How many of the rows have not been unclaimed.
    pub(super) held: usize,
}

impl Claims {
    pub(super) fn add(&mut self, mut rows: Vec<String>) {
        self.held += rows.len();
        self.rows.append(&mut rows);
    }
}

/// The proof. A missing claim is a division by zero, 22012.
pub(super) fn sql(table: &str, claims: &Claims, allow_unsafe_commit: bool) -> String {
    let durable = if allow_unsafe_commit { "" } else { DURABLE };
    let checks = format!("{SAME_TRANSACTION}{durable}");
    match (claims.rows.as_slice(), claims.held) {
        (_, 0) => checks,
        ([row], _) => format!("{checks}, 1 / EXISTS (SELECT FROM {table} WHERE ctid = '{row}')::int"),
        // One lookup per row: for a list the planner prefers to scan small tables, which conflicts under SERIALIZABLE.
        (rows, held) => format!(
            "{checks}, 1 / (count((SELECT 1 FROM {table} WHERE ctid = t LIMIT 1)) >= {held})::int FROM unnest('{{\"{}\"}}'::tid[]) t",
            rows.join("\",\"")
        ),
    }
}

/// Runs a query that starts with the proof. `proved` tells whether an error came from a later statement.
pub(super) async fn run(conn: &mut PgConnection, sql: String, proved: &mut bool) -> Result<(), sqlx::Error> {
    let mut results = sqlx::raw_sql(AssertSqlSafe(sql)).execute_many(conn);
    while results.try_next().await?.is_some() {
        *proved = true;
    }
    Ok(())
}

/// What a failed proof found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    Ended,
    IgnoredError,
    NotDurable,
    ClaimMissing,
}

impl Violation {
    pub(super) fn of(error: &sqlx::Error) -> Option<Self> {
        Some(match fault::code(error)? {
            "22P02" | "42704" | "25P01" => Self::Ended,
            "25P02" => Self::IgnoredError,
            "54000" => Self::NotDurable,
            "22012" => Self::ClaimMissing,
            _ => return None,
        })
    }

    pub(super) const fn description(self) -> &'static str {
        match self {
            Self::Ended => {
                "a handler ended the transaction; remove its COMMIT or ROLLBACK, or use db.begin() for a savepoint"
            }
            Self::IgnoredError => {
                "a handler ignored a failed statement, which aborted the transaction; return the error, or use db.begin() for a savepoint"
            }
            Self::NotDurable => {
                "a handler lowered synchronous_commit, so the commit could be lost; leave the setting unchanged"
            }
            Self::ClaimMissing => {
                "the transaction does not hold exactly what it claimed; a handler must not write to the inbox tables"
            }
        }
    }
}

/// After [`Violation::NotDurable`]: whether the setting is still unsafe without the handler's changes. Then an operator lowered
/// it, which is no message's fault.
pub(super) async fn is_unsafe_by_default(conn: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let sql = "ROLLBACK AND CHAIN; SELECT current_setting('synchronous_commit') = 'off' OR \
        current_setting('synchronous_commit') = 'local' AND current_setting('synchronous_standby_names') <> ''";
    sqlx::raw_sql(sql).fetch_one(conn).await?.try_get(0)
}

/// Any other error of the proof. It waits for nobody: what cancels it is a COPY that a handler left unfinished, or an
/// unresponsive server.
pub(super) fn fault(error: &sqlx::Error) -> Fault {
    if fault::code(error) == Some("57014") { Fault::Unavailable } else { fault::of_statement(error) }
}

/// The same when COMMIT was sent with it: without a response, COMMIT may have run.
pub(super) fn fault_with_commit(error: &sqlx::Error) -> Fault {
    match fault(error) {
        Fault::Unavailable => Fault::Unknown,
        other => other,
    }
}
