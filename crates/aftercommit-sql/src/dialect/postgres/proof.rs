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
use super::prepared::{Literal, Prepared, inline};
use crate::names::Tables;

/// Is 1. Fails with 22P02 when the marker has been reset, and with 42704 when this server process never had it.
const MARKER: &str = "current_setting('aftercommit.begun')::int";

/// Is 1 when a commit is durable, else 2.
const DURABLE: &str = "CASE current_setting('synchronous_commit') WHEN 'off' THEN 2 \
    WHEN 'local' THEN CASE current_setting('synchronous_standby_names') WHEN '' THEN 1 ELSE 2 END ELSE 1 END";

const ONE_CLAIM: &str = "EXISTS (SELECT FROM {messages} WHERE ctid = $1::tid)";
const ALL_CLAIMS: &str = "(SELECT count(*) FROM {messages} WHERE ctid = ANY ($1::tid[])) >= $2::bigint";

/// From this size on, the planner prefers fetching one row by its `ctid` to scanning the table.
const LARGE_TABLE_PAGES: u32 = 8;

/// The claims of one transaction.
#[derive(Default)]
pub(super) struct Claims {
    /// The `ctid` of each inserted row, joined by [`Self::SEPARATOR`].
    rows: String,
    /// How many of the rows have not been unclaimed.
    pub(super) held: usize,
}

impl Claims {
    /// What stands between two elements of an array literal.
    pub(super) const SEPARATOR: &str = r#"",""#;

    pub(super) fn add(&mut self, rows: &str, count: usize) {
        if count > 0 && !self.rows.is_empty() {
            self.rows.push_str(Self::SEPARATOR);
        }
        self.rows.push_str(rows);
        self.held += count;
    }

    fn first(&self) -> &str {
        self.rows.split(Self::SEPARATOR).next().unwrap_or_default()
    }

    fn is_one(&self) -> bool {
        self.held == 1 && self.first() == self.rows
    }

    fn is_in_large_table(&self) -> bool {
        let page = self.rows.trim_start_matches('(').split(',').next();
        page.and_then(|page| page.parse().ok()).is_some_and(|page: u32| page >= LARGE_TABLE_PAGES)
    }
}

/// The proof for one claim, which is cheaper, and for any number.
pub(super) struct Proofs {
    pub(super) one: Prepared,
    pub(super) all: Prepared,
}

impl Proofs {
    pub(super) fn new(allow_unsafe_commit: bool) -> Self {
        let durable = if allow_unsafe_commit { "1" } else { DURABLE };
        // A missing claim divides by zero (22012), and an unsafe commit makes `chr(1 / 2)` fail (54000). The server sets up
        // each function and result column on every run, so there are as few as possible.
        let sql = |claims| {
            format!("SELECT WHERE chr({MARKER} / CASE WHEN {claims} THEN {durable} ELSE 0 END) IS NULL")
        };
        Self {
            one: Prepared::new("aftercommit_prove_one", sql(ONE_CLAIM)),
            all: Prepared::new("aftercommit_prove_all", sql(ALL_CLAIMS)),
        }
    }

    /// The statements that prove these claims. `call` returns the SQL that runs a prepared statement.
    pub(super) fn of(&self, claims: &Claims, call: impl Fn(&Prepared, &[Literal]) -> String) -> Vec<String> {
        let proof = if claims.is_one() {
            call(&self.one, &[Literal::numeric(&claims.rows)])
        } else {
            let rows = if claims.rows.is_empty() { String::new() } else { format!(r#""{}""#, claims.rows) };
            call(
                &self.all,
                &[Literal::numeric(&format!("{{{rows}}}")), Literal::numeric(&claims.held.to_string())],
            )
        };
        if claims.is_one() && claims.is_in_large_table() {
            return vec![proof];
        }
        // A plan that scans a small table stays cached while the table grows, and it conflicts under SERIALIZABLE.
        vec![
            "SET LOCAL enable_seqscan = off".to_owned(),
            proof,
            "SET LOCAL enable_seqscan TO DEFAULT".to_owned(),
        ]
    }
}

/// The part of the proof that fails when the transaction has ended or failed.
pub(super) fn same_transaction() -> String {
    format!("SELECT {MARKER}")
}

/// Runs the statements as one query. `completed` counts those that succeeded.
pub(super) async fn run(
    conn: &mut PgConnection,
    sql: String,
    completed: &mut usize,
) -> Result<(), sqlx::Error> {
    let mut results = sqlx::raw_sql(AssertSqlSafe(sql)).execute_many(conn);
    while results.try_next().await?.is_some() {
        *completed += 1;
    }
    Ok(())
}

/// Rolls back after a failed handler, and begins an empty transaction. Returns whether the handler had committed the claims.
/// Unlike ROLLBACK, it fails outside a transaction.
pub(super) async fn were_committed(
    conn: &mut PgConnection,
    tables: &Tables,
    claims: &Claims,
) -> Result<bool, sqlx::Error> {
    let exists = inline(ONE_CLAIM, tables, &[Literal::numeric(claims.first())]);
    let sql = format!("ROLLBACK AND CHAIN; SELECT {exists}");
    sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(conn).await?.try_get(0)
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
