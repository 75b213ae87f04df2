//! A verified consumer's lookup as prepared statements, in one round trip. Planning it would take half of the server's time.

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::lease::LookupRequest;
use futures_util::TryStreamExt as _;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{AssertSqlSafe, Row as _};

use super::PgSession;
use super::replication::INBOX;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::prepared::{Literal, Prepared};
use crate::dialect::postgres::proof::{self, Violation};
use crate::dialect::postgres::protocol::set_config;
use crate::dialect::postgres::statements::{Setting, timeouts};
use crate::dialect::postgres::syntax::DIALECT;
use crate::dialect::postgres::warnings::{self, Warned};
use crate::dialect::postgres::{fault, standalone};
use crate::executor::Row;
use crate::names::shared_sql;
use crate::session::Phase;
use crate::verifying::{CALL, LEASE, RECORD, SERVER_RUN};

/// A connection with prepared statements cannot return to its pool, so sparse traffic prepares none.
const PREPARE_AFTER: u32 = 10;

/// The plan is kept while the tables grow from nothing.
const PLANNER: [Setting; 3] = [("enable_seqscan", 0), ("enable_bitmapscan", 0), ("jit", 0)];

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; EXECUTE aftercommit_lookup_settings";

/// Only a transaction that has written WAL waits for its commit, and a write that is rolled back counts.
const WRITE: &str =
    "SAVEPOINT aftercommit_wal; EXECUTE aftercommit_lookup_write; ROLLBACK TO aftercommit_wal";

/// The limit keeps each subquery one index lookup per id.
fn query() -> String {
    let rows = |kind: i64, [event_type, is_live]: [&str; 2], table: &str| {
        format!(
            "SELECT {kind}, id, {event_type}, {is_live} FROM unnest($2::text[]) AS id, \
             LATERAL (SELECT * FROM {table} WHERE consumer_name = $1::text AND message_id = id LIMIT 1) AS found"
        )
    };
    format!(
        "SELECT {SERVER_RUN}, {}, NULL::text, NULL::boolean UNION ALL {} UNION ALL {}",
        DIALECT.server_run,
        rows(RECORD, ["event_type", "NULL"], "{messages}"),
        rows(LEASE, ["NULL", &format!("expires_at > {}", DIALECT.clock.now)], "{leases}")
    )
}

impl PgSession {
    /// Returns `None` if the session has not prepared the statements.
    pub(in crate::dialect::postgres) async fn run_prepared_lookup(
        &mut self,
        request: &LookupRequest<'_>,
    ) -> Result<Option<Vec<Row>>, StoreError> {
        self.phase.expect(&[Phase::Idle], CALL)?;
        self.lookups = self.lookups.saturating_add(1);
        if self.protocol.setup.is_none() || self.lookups < PREPARE_AFTER {
            return Ok(None);
        }
        if self.lookups == PREPARE_AFTER {
            self.run_setup("preparing the lookup of inbox records", shared_sql(self.lookup_setup())).await?;
        }
        let consumer = Literal::text(request.consumer.as_str()).into_sql();
        let ids = Literal::array(&Vec::from_iter(request.ids.iter().map(|id| id.as_str()))).into_sql();
        let select = format!("EXECUTE aftercommit_lookup({consumer}, {ids})");
        let sql = if request.is_durable {
            format!("{BEGIN}; EXECUTE aftercommit_lookup_check; {select}; {WRITE}; COMMIT")
        } else {
            format!("{BEGIN}; {select}; COMMIT")
        };
        let response = with_timeout(self.start_call(), fetch_to_commit(self.conn(), sql)).await;
        if response.as_ref().err().and_then(Violation::of) == Some(Violation::NotDurable) {
            return self
                .phase
                .finish(Err(StoreError::new(Fault::Unsafe, proof::LOWERED_BY_OPERATOR)), Phase::Failed);
        }
        let (rows, warned) = self.finish_call(CALL, response, fault::of_statement, Phase::Idle)?;
        self.confirm_commit(warned).await?;
        standalone::decode_rows(CALL, rows).map(Some)
    }

    fn lookup_setup(&self) -> String {
        let settings = set_config(&[&timeouts(&self.shared.options)[..], &PLANNER].concat());
        let settings = format!(
            "SELECT WHERE concat({settings}, set_config('plan_cache_mode', 'force_generic_plan', true)) = ''"
        );
        let statements = [
            Prepared::new("aftercommit_lookup_settings", settings),
            Prepared::new("aftercommit_lookup_check", self.durability_check()),
            Prepared::new("aftercommit_lookup", query()),
            Prepared::new("aftercommit_lookup_write", INBOX.insert.to_owned()),
        ];
        statements.map(|statement| statement.prepare(&self.installed.tables)).join("; ")
    }
}

/// The durability check returns a row without columns if there are synchronous standbys. Only then can the commit warn.
async fn fetch_to_commit(conn: &mut PgConnection, sql: String) -> Result<(Vec<PgRow>, Warned), sqlx::Error> {
    let mut results = sqlx::raw_sql(AssertSqlSafe(sql)).fetch(conn);
    let first = results.try_next().await?;
    let has_standbys = first.as_ref().is_some_and(PgRow::is_empty);
    let mut rows = Vec::from_iter(first.filter(|_| !has_standbys));
    let rest = results.try_for_each(|row| {
        rows.push(row);
        std::future::ready(Ok(()))
    });
    let warned =
        if has_standbys { warnings::detect(rest).await? } else { rest.await.map(|()| Warned::No)? };
    Ok((rows, warned))
}
