//! The checks before COMMIT.
//!
//! PostgreSQL reports success for COMMIT in a failed transaction and outside any transaction. The proof raises an error
//! instead, so a COMMIT that follows it in the same query does not run. Plain SQL cannot choose a SQLSTATE, so each check uses
//! an operation that fails with a code of its own.
//!
//! The proof also checks that the claims still exist:
//!
//! - The *quick* proof compares the server's count of this connection's writes to the inbox with the count just after the
//!   claim. It reads no rows, and is sent with COMMIT.
//! - If the counts differ, the *full* proof claims the ids again, which must insert nothing. They also differ when a handler
//!   wrote other inbox rows, and when the server does not count (`track_counts = off`, a partitioned table).

use aftercommit_core::Fault;
use futures_util::TryStreamExt as _;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Row, SqlSafeStr};

use super::fault;
use super::prepared::{Literal, Prepared, inline};
use super::warnings::{self, Warned};
use crate::names::Tables;

/// A setting that the claim sets until the transaction ends, however it ends. For the quick proof it holds [`WRITES`].
pub(super) const BEGUN: &str = "aftercommit.begun";

/// A setting with the id of the last single message whose claim was committed on this connection.
pub(super) const COMMITTED: &str = "aftercommit.committed";

/// How many inbox rows this server process has written since it last reported its statistics, which it does only between
/// transactions.
pub(super) const WRITES: &str = "(pg_stat_get_xact_tuples_inserted({messages_regclass}) + \
    pg_stat_get_xact_tuples_updated({messages_regclass}) + pg_stat_get_xact_tuples_deleted({messages_regclass}))";

/// Fails with 22P02 when [`BEGUN`] has been reset, and with 42704 when this server process never had it.
pub(super) const MARKER: &str = "current_setting('aftercommit.begun')::bigint";

/// Is 1 when a commit is durable, else 2.
const DURABLE: &str = "CASE current_setting('synchronous_commit') WHEN 'off' THEN 2 \
    WHEN 'local' THEN CASE current_setting('synchronous_standby_names') WHEN '' THEN 1 ELSE 2 END ELSE 1 END";

/// Whether commits wait for standbys. If so, it also enables the warning about a cancelled wait.
pub(crate) const HAS_STANDBYS: &str = "CASE current_setting('synchronous_standby_names') WHEN '' THEN false \
    ELSE set_config('client_min_messages', 'warning', true) IS NOT NULL END";

pub(super) const LOWERED_BY_OPERATOR: &str = "commits are not durable: synchronous_commit was lowered for this server, database or role; \
    set it to on again and reload";

/// Precedes each proof, so that the transaction survives an inconclusive one and keeps its settings after a failed one.
pub(super) const SAVEPOINT: &str = "SAVEPOINT aftercommit_proof";
pub(super) const UNDO: &str = "ROLLBACK TO aftercommit_proof; RELEASE aftercommit_proof";

/// The savepoint and the quick proof.
pub(super) const QUICK_STATEMENTS: usize = 2;

/// The claims of one transaction.
#[derive(Default)]
pub(super) struct Claims {
    /// How many were inserted and not unclaimed.
    pub(super) held: usize,
    /// Whether [`BEGUN`] counts all of the store's own writes, as the quick proof requires.
    pub(super) are_counted: bool,
    /// Whether an id had a record already.
    pub(super) has_duplicate: bool,
    /// Whether the full proof found synchronous standbys.
    pub(super) has_standbys: bool,
    /// The consumer, id and event type of a message that is not in a batch.
    pub(super) single: Option<[Literal; 3]>,
}

impl Claims {
    /// After the claim of a message that is not in a batch.
    pub(super) fn single(arguments: [Literal; 3], is_new: bool) -> Self {
        Self {
            held: is_new.into(),
            are_counted: true,
            has_duplicate: !is_new,
            has_standbys: false,
            single: Some(arguments),
        }
    }
}

pub(super) fn quick(allows_unsynced: bool) -> Prepared {
    Prepared::new("aftercommit_prove", check(&format!("{MARKER} = {WRITES}"), allows_unsynced))
}

/// The first query of the full proof. Its last row is the current role.
pub(super) fn without_claims(allows_unsynced: bool) -> String {
    let check = check(&format!("{MARKER} >= 0"), allows_unsynced);
    format!("{SAVEPOINT}; {check}; RELEASE aftercommit_proof; SHOW role")
}

/// A false condition divides by zero (22012), and an unsafe commit makes `chr(1 / 2)` fail (54000). The server sets up each
/// function and result column on every run, so there are as few as possible. It returns a row if [`HAS_STANDBYS`].
pub(super) fn check(condition: &str, allows_unsynced: bool) -> String {
    let durable = if allows_unsynced { "1" } else { DURABLE };
    format!("SELECT WHERE chr(1 / CASE WHEN {condition} THEN {durable} ELSE 0 END) IS NULL OR {HAS_STANDBYS}")
}

/// The counts differ, or the handler's role may not look up the inbox.
pub(super) fn is_inconclusive(error: &sqlx::Error) -> bool {
    matches!(fault::code(error), Some("22012" | "42501"))
}

/// The part of the proof that fails when the transaction has ended or failed.
pub(super) fn same_transaction() -> String {
    format!("SELECT {MARKER}")
}

/// Runs the statements as one query.
pub(super) async fn run(conn: &mut PgConnection, sql: impl SqlSafeStr) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(sql).execute(conn).await.map(drop)
}

/// Runs a query in which COMMIT follows a [`check`]. `completed` gets the number of rows of each statement that succeeded. Warnings are detected only
/// where there are synchronous standbys.
pub(super) async fn run_to_commit(
    conn: &mut PgConnection,
    sql: impl SqlSafeStr,
    completed: &mut Vec<u64>,
) -> Result<Warned, sqlx::Error> {
    let mut results = sqlx::raw_sql(sql).fetch_many(conn);
    while let Some(result) = results.try_next().await? {
        let Some(done) = result.left() else {
            let rest = results.try_for_each(|result| {
                completed.extend(result.left().map(|done| done.rows_affected()));
                std::future::ready(Ok(()))
            });
            return warnings::detect(rest).await;
        };
        completed.push(done.rows_affected());
    }
    Ok(Warned::No)
}

/// Rolls back after a failed handler, and begins an empty transaction. Unlike ROLLBACK, it fails outside a transaction.
/// Returns a row if the handler had committed the claim of a single message; a batch's guard prevents that.
///
/// Another instance may have committed the same id since our claim was released. [`COMMITTED`] tells the two apart. Behind a
/// pooler it is not set, and the message is dead-lettered in both cases.
pub(super) fn was_committed(tables: &Tables, claims: &Claims, is_dedicated: bool) -> String {
    let Some(arguments) = &claims.single else { return "ROLLBACK AND CHAIN".to_owned() };
    let by_us =
        if is_dedicated { format!("current_setting('{COMMITTED}', true) = $2") } else { "true".to_owned() };
    let sql = "ROLLBACK AND CHAIN; SELECT FROM {messages} WHERE consumer_name = $1 AND message_id = $2";
    inline(&format!("{sql} AND {by_us}"), tables, arguments)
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

/// After [`Violation::NotDurable`]: whether commits are unsafe with the handler's changes and durable without them.
/// Otherwise an operator lowered the setting, and the message is not at fault.
///
/// Both are read in one query, because the server can reload its configuration between two.
pub(super) async fn is_lowered_by_handler(conn: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let is_durable = format!("SELECT {DURABLE} = 1");
    let sql = format!("{UNDO}; {is_durable}; ROLLBACK AND CHAIN; {is_durable}");
    let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(conn).await?;
    let durable = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<bool>, _>>()?;
    Ok(durable == [false, true])
}

/// Classifies any other error of the proof. The proof takes no locks, so a cancellation means that a handler left a
/// COPY unfinished or that the server is unresponsive.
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
