//! [`Executor`] for PostgreSQL.

use std::error::Error as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::admin::Role;
use aftercommit_inbox::driver::lease::LookupRequest;
use async_trait::async_trait;
use sqlx::AssertSqlSafe;

use super::driver::with_timeout;
use super::inbox::PgInbox;
use super::session::PgSession;
use super::statements::{Setting, applies, set_local, timeouts};
use super::syntax::DIALECT;
use super::{access, fault, listener, standalone};
use crate::executor::{Database, Dialect, Durability, Executor, Row, Value, bind};
use crate::liveness::{self, LivenessLock, LockId};
use crate::session::Phase;
use crate::sharing::Sharing;

/// These tables grow from nothing to very many rows of one key faster than their statistics follow, and the statements have indexes
/// in the order that they need. A discouraged plan node raises the estimated cost, which would turn JIT compilation on.
const USE_INDEXES: [Setting; 4] =
    [("enable_seqscan", 0), ("enable_bitmapscan", 0), ("enable_sort", 0), ("jit", 0)];

/// An unguarded query gets the lock timeout on the client, plus this for its round trip.
const ROUND_TRIP: Duration = Duration::from_secs(2);

/// The condition that a query has begun its own transaction, with the isolation level that the store's SQL expects. Testing it in the
/// query saves two statements and a round trip.
const IS_USUAL_SESSION: &str =
    "now() = statement_timestamp() AND current_setting('transaction_isolation') = 'read committed'";

impl PgSession {
    /// Runs SQL as it is, and moves to phase `then`.
    async fn send(
        &mut self,
        call: &'static str,
        sql: String,
        values: &[Value],
        then: Phase,
    ) -> Result<Vec<Row>, StoreError> {
        let limit = self.start_call();
        let sql = AssertSqlSafe(sql);
        let response = if values.is_empty() {
            with_timeout(limit, sqlx::raw_sql(sql).fetch_all(self.conn())).await
        } else {
            with_timeout(limit, bind(sqlx::query(sql), values).persistent(false).fetch_all(self.conn())).await
        };
        self.finish_call(call, response.and_then(Row::decode_all), fault::of_statement, then)
    }

    fn begin_sql(&self) -> String {
        format!("{}; {}", self.installed.sql.begin_durable.as_str(), set_local(&USE_INDEXES))
    }
}

impl PgInbox {
    /// Runs SQL in the implicit transaction of one query, whose commit is not flushed. That takes the fewest statements, and a client
    /// that freezes holds no lock.
    async fn run_unsynced(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        let settings = applies(
            timeouts(self.options()).into_iter().chain(USE_INDEXES).chain([("synchronous_commit", 0)]),
        );
        if !self.0.has_unusual_sessions.load(Ordering::Relaxed) {
            let mut session = self.open_unchecked().await?;
            let sql = session.installed.tables.fill(sql);
            let sql = format!(
                "SELECT WHERE CASE WHEN 1 / ({IS_USUAL_SESSION})::int = 1 THEN {settings} END; {sql}"
            );
            match session.send(call, sql, &[], Phase::Idle).await {
                Err(error) if is_unusual_session(&error) => {
                    self.0.has_unusual_sessions.store(true, Ordering::Relaxed)
                }
                result => return result,
            }
        }
        let mut session = self.open_in_turn().await?;
        let sql = session.installed.tables.fill(sql);
        let sql = format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT WHERE {settings}; {sql}");
        session.send(call, sql, &[], Phase::Idle).await
    }
}

/// Whether the error is that of the division by [`IS_USUAL_SESSION`], or of a connection that was left in a failed transaction.
fn is_unusual_session(error: &StoreError) -> bool {
    const DIVISION_BY_ZERO: &str = "22012";
    const IN_FAILED_TRANSACTION: &str = "25P02";
    let code = error.source().and_then(|source| fault::code(source.downcast_ref()?));
    matches!(code, Some(DIVISION_BY_ZERO | IN_FAILED_TRANSACTION))
}

#[async_trait]
impl Executor for PgSession {
    fn dialect(&self) -> &'static Dialect {
        &DIALECT
    }

    async fn read(&mut self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.phase.expect(&[Phase::Idle], call)?;
        let sql = format!("{}; {}; COMMIT", self.begin_sql(), self.installed.tables.fill(sql));
        self.send(call, sql, &[], Phase::Idle).await
    }

    async fn write(
        &mut self,
        call: &'static str,
        sql: &str,
        values: &[Value],
    ) -> Result<Vec<Row>, StoreError> {
        self.phase.expect(&[Phase::Idle, Phase::Open], call)?;
        let mut sql = self.installed.tables.fill(sql);
        if self.phase == Phase::Idle && values.is_empty() {
            sql = format!("{}; {sql}", self.begin_sql());
        } else if self.phase == Phase::Idle {
            self.send(call, self.begin_sql(), &[], Phase::Open).await?;
        }
        self.send(call, sql, values, Phase::Open).await
    }

    async fn autocommit(
        &mut self,
        call: &'static str,
        sql: &str,
        durability: Durability,
    ) -> Result<Vec<Row>, StoreError> {
        let mut sql = self.installed.tables.fill(sql);
        if durability == Durability::Unsynced {
            sql += "; SET LOCAL synchronous_commit = off";
        }
        standalone::decode_rows(call, standalone::script(self, call, &sql).await?)
    }

    async fn look_up_prepared(
        &mut self,
        request: &LookupRequest<'_>,
    ) -> Result<Option<Vec<Row>>, StoreError> {
        self.run_prepared_lookup(request).await
    }

    async fn commit(&mut self, call: &'static str, durability: Durability) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Open], call)?;
        match durability {
            Durability::Full => self.commit_durably(call).await,
            Durability::Unsynced => self
                .send(call, "SET LOCAL synchronous_commit = off; COMMIT".to_owned(), &[], Phase::Idle)
                .await
                .map(drop),
        }
    }
}

#[async_trait]
impl Database for PgInbox {
    fn dialect(&self) -> &'static Dialect {
        &DIALECT
    }

    fn sharing(&self) -> &Sharing {
        &self.0.sharing
    }

    fn liveness_lock(&self, id: LockId) -> LivenessLock {
        self.0.sharing.listener.get(&self.0.pool).liveness_lock(id)
    }

    async fn free_locks(&self, ids: &[LockId]) -> Result<Vec<LockId>, StoreError> {
        liveness::select_free(self, ids, listener::is_free).await
    }

    async fn check_as_worker(&self) -> Result<(), StoreError> {
        aftercommit_inbox::InboxStore::check(self).await
    }

    async fn require_all_rows(&self, table: &'static str) -> Result<(), StoreError> {
        let sql = access::query(&*self.installation().await?, &[table]);
        let rows = self.select("checking row-level security", &sql).await?;
        access::refuse_hidden_rows(&access::decode(&[table], &rows), Role::Reader)
    }

    async fn select(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.run_unsynced(call, sql).await
    }

    async fn select_batch(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        // The planner underestimates the matches of several filters. Starting its workers takes far longer than a batch.
        let serial = set_local(&[("max_parallel_workers_per_gather", 0)]);
        self.select(call, &format!("{serial}; {sql}")).await
    }

    async fn select_unguarded(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        let mut session = self.open_unchecked().await?;
        let sql = session.installed.tables.fill(sql);
        let limit = self.options().lock_timeout + ROUND_TRIP;
        tokio::time::timeout(limit, session.send(call, sql, &[], Phase::Idle)).await.unwrap_or_else(
            |elapsed| {
                let what = format!("{call} failed: no response within {limit:?}");
                Err(StoreError::new(Fault::Unavailable, what).with_source(elapsed))
            },
        )
    }

    async fn change(
        &self,
        call: &'static str,
        sql: &str,
        durability: Durability,
    ) -> Result<Vec<Row>, StoreError> {
        if durability == Durability::Unsynced {
            return self.run_unsynced(call, sql).await;
        }
        let mut session = self.open_in_turn().await?;
        let rows = session.write(call, sql, &[]).await?;
        session.commit(call, durability).await.map(|()| rows)
    }

    async fn scan(&self, call: &'static str, sql: &str) -> Result<Vec<Row>, StoreError> {
        let mut session = self.open_in_turn().await?;
        // A script takes one round trip. Its rows are text, whose format depends on these settings.
        let sql = format!(
            "SET LOCAL TimeZone = 'UTC'; SET LOCAL DateStyle = ISO; SET LOCAL bytea_output = hex; {}",
            session.installed.tables.fill(sql)
        );
        standalone::decode_rows(call, standalone::script(&mut session, call, &sql).await?)
    }

    async fn executor(&self) -> Result<Box<dyn Executor>, StoreError> {
        Ok(Box::new(self.open_in_turn().await?))
    }
}
