mod commit;
mod failures;
mod lookup;
pub(super) mod replication;
mod role;

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::Session;
use aftercommit_inbox::driver::store::{InboxRecord, NextClaim};
use async_trait::async_trait;
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnection, PgTransactionManager, Postgres};
use sqlx::{AssertSqlSafe, Connection as _, SqlStr};
use sqlx_core::transaction::TransactionManager;

use super::driver::{self, roll_back, with_timeout};
use super::inbox::Shared;
use super::installation::Installation;
use super::prepared::{Literal, inline};
use super::proof::{self, Claims};
use super::protocol::{Protocol, READ_WRITE_AGAIN, claim_arguments};
use super::removal::Preparation;
use super::time_settings::TimeSettings;
use super::{fault, standalone};
use crate::counters;
use crate::dialect::forwarding::impl_session;
use crate::names::shared_sql;
use crate::server::session_expiry;
use crate::session::{
    IN_TRANSACTION, NestingChecks, Phase, claim_results, ids_of, roll_back_to_savepoint, untyped,
};
use crate::sharing::turns::Turn;

/// A [`Session`] on one PostgreSQL connection.
///
/// When dropped, the connection is closed if it is in a transaction or has run a consumer's handlers, which may have
/// changed its session state. Otherwise it returns to its pool.
#[must_use]
pub struct PgSession {
    conn: Option<PoolConnection<Postgres>>,
    pub(super) shared: Arc<Shared>,
    pub(super) installed: Arc<Installation>,
    protocol: Arc<Protocol>,
    time_settings: TimeSettings,
    pub(super) phase: Phase,
    claims: Claims,
    /// The `role` setting with which the pool provided the connection.
    role: String,
    /// How many more transactions skip the quick proof.
    full_proofs_left: u32,
    /// Whether this transaction has the protections of a batch.
    is_batch: bool,
    /// Whether sqlx's cached statements and type ids may predate a schema change: at first, and after a handler failed.
    may_be_stale: bool,
    /// Whether the protocol's setup has run on this connection.
    is_prepared: bool,
    removal: Preparation,
    /// How many [lookups](lookup) it has been asked for.
    lookups: u32,
    /// The id that the last COMMIT's query has claimed, and whether it was new.
    claimed_ahead: Option<(MessageId, bool)>,
    expires_at: Option<Instant>,
    pub(super) turn: Option<Turn>,
}

impl PgSession {
    pub(super) fn new(
        conn: PoolConnection<Postgres>,
        shared: Arc<Shared>,
        installed: Arc<Installation>,
        protocol: Arc<Protocol>,
        time_settings: TimeSettings,
        role: String,
    ) -> Self {
        let expires_at = session_expiry(&shared.pool);
        Self {
            conn: Some(conn),
            shared,
            installed,
            protocol,
            time_settings,
            phase: Phase::Idle,
            claims: Claims::default(),
            role,
            full_proofs_left: 0,
            is_batch: false,
            may_be_stale: true,
            is_prepared: false,
            removal: Preparation::Unused,
            lookups: 0,
            claimed_ahead: None,
            expires_at,
            turn: None,
        }
    }

    #[expect(clippy::expect_used, reason = "taken only by drop and discard, which end the session")]
    pub(super) fn conn(&mut self) -> &mut PgConnection {
        self.conn.as_mut().expect("a session has its connection until it ends")
    }

    /// Marks a call as in flight, so that a dropped future closes the connection. Returns the call's timeout.
    pub(super) fn start_call(&mut self) -> Duration {
        self.phase = Phase::InCall;
        self.shared.options.response_timeout()
    }

    /// Classifies a call's error and sets the next phase.
    pub(super) fn finish_call<T>(
        &mut self,
        call: &'static str,
        response: Result<T, sqlx::Error>,
        classify: fn(&sqlx::Error) -> Fault,
        then: Phase,
    ) -> Result<T, StoreError> {
        self.phase.finish(response.map_err(|source| fault::error(classify(&source), call, source)), then)
    }

    /// Readies the connection for handlers, outside their transaction.
    async fn prepare(&mut self) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Idle], "begin")?;
        if let Some(setup) = self.protocol.setup.clone().filter(|_| !self.is_prepared) {
            self.run_setup("preparing the claim", setup).await?;
            self.is_prepared = true;
        }
        if self.is_prepared && self.removal == Preparation::Wanted {
            let setup = shared_sql(self.protocol.removal.prepare(&self.installed.tables));
            self.run_setup("preparing the removal of handled messages", setup).await?;
            self.removal = Preparation::Done;
        }
        Ok(())
    }

    async fn run_setup(&mut self, call: &'static str, setup: SqlStr) -> Result<(), StoreError> {
        self.close_on_drop();
        let response = with_timeout(self.start_call(), sqlx::raw_sql(setup).execute(self.conn())).await;
        let prepared = self.finish_call(call, response, fault::of_statement, Phase::Idle);
        // No rollback undoes a PREPARE, so a setup that failed half-way cannot be repeated.
        prepared.map(drop).inspect_err(|_| self.phase = Phase::Dead)
    }

    /// Clears the state of the previous transaction.
    async fn reset(&mut self, is_batch: bool) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Idle], "begin")?;
        self.claims = Claims::default();
        self.is_batch = is_batch;
        if std::mem::take(&mut self.may_be_stale) {
            let response = with_timeout(self.start_call(), self.conn().clear_cached_statements()).await;
            self.finish_call("begin", response, fault::of_statement, Phase::Idle)?;
        }
        Ok(())
    }

    async fn begin_with(&mut self, sql: SqlStr, is_batch: bool) -> Result<(), StoreError> {
        self.reset(is_batch).await?;
        let sql = self.time_settings.after(&sql);
        let response = with_timeout(self.start_call(), driver::begin(self.conn(), sql)).await;
        self.finish_call("begin", response, fault::of_statement, Phase::Open)
    }

    async fn begin_and_claim_one(
        &mut self,
        consumer: &ConsumerName,
        record: &InboxRecord,
    ) -> Result<bool, StoreError> {
        self.reset(false).await?;
        let arguments = claim_arguments(consumer, record);
        let claim = self.protocol.claim_one(self.is_prepared, &self.installed.tables, &arguments);
        let begin = self.time_settings.after(&self.protocol.begin_one);
        let response =
            with_timeout(self.start_call(), driver::begin_and_execute(self.conn(), begin, claim)).await;
        let is_new = self.finish_call("claim", response, fault::of_statement, Phase::Open)? > 0;
        self.claims = Claims::single(arguments, is_new);
        Ok(is_new)
    }

    async fn claim_with(
        &mut self,
        sql: SqlStr,
        consumer: &ConsumerName,
        records: &[InboxRecord],
    ) -> Result<Vec<bool>, StoreError> {
        let ids = ids_of(records);
        let event_types: Vec<Option<&str>> =
            records.iter().map(|record| record.event_type.as_deref()).collect();
        let query = sqlx::query_scalar::<_, Option<Vec<String>>>(sql)
            .bind(consumer.as_str())
            .bind(texts(&ids))
            .bind(event_types)
            .persistent(self.shared.options.named_statements);
        let response = with_timeout(self.start_call(), query.fetch_one(self.conn())).await;
        let inserted = self.finish_call("claim", response, fault::of_statement, Phase::Open)?;
        self.claims.has_duplicate |= inserted.is_some();
        self.claims.held += inserted.as_ref().map_or(ids.len(), Vec::len);
        Ok(inserted.map_or_else(|| vec![true; ids.len()], |inserted| claim_results(&ids, inserted)))
    }

    /// Keeps this connection from returning to the pool.
    fn close_on_drop(&mut self) {
        if let Some(conn) = &mut self.conn {
            conn.close_on_drop();
        }
    }

    fn detach(&mut self) {
        if let Some(conn) = self.conn.take() {
            // Closes the socket at once and without a task; the server rolls back.
            drop(conn.detach());
        }
    }
}

impl NestingChecks for PgSession {
    fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    fn depth(&mut self) -> usize {
        PgTransactionManager::get_transaction_depth(self.conn())
    }
}

impl_session!(
    #[async_trait]
    impl Session for PgSession {
        type Connection = PgConnection;

        async fn begin(&mut self) -> Result<(), StoreError> {
            self.begin_with(self.protocol.begin.clone(), false).await
        }

        async fn claim(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            self.phase.expect(&[Phase::Open], "claim")?;
            self.expect_top_level("claim")?;
            self.claims.are_counted = false;
            self.claim_with(self.protocol.claim.clone(), consumer, &untyped(ids)).await
        }

        async fn begin_and_claim_records(
            &mut self,
            consumer: &ConsumerName,
            records: &[InboxRecord],
        ) -> Result<Vec<bool>, StoreError> {
            if let Some((id, is_new)) = self.claimed_ahead.take()
                && ids_of(records) == [&id]
            {
                return Ok(vec![is_new]);
            }
            self.prepare().await?;
            if let [record] = records {
                Ok(vec![self.begin_and_claim_one(consumer, record).await.map_err(fault::claim_error)?])
            } else {
                self.begin_with(self.protocol.begin_batch.clone(), true).await?;
                self.claims.are_counted = true;
                self.claim_with(self.protocol.claim_batch.clone(), consumer, records)
                    .await
                    .map_err(fault::claim_error)
            }
        }

        /// The server refuses a handler's COMMIT in a batch, so none can affect another message.
        fn before_handler(&mut self, _: &MessageId) {}

        async fn between_handlers(&mut self) -> Result<(), StoreError> {
            const CALL: &str = "checking the transaction";
            self.phase.expect(&[Phase::Open], CALL)?;
            self.expect_top_level(CALL)?;
            if self.is_batch && self.protocol.is_dedicated {
                return Ok(());
            }
            let sql = AssertSqlSafe(proof::same_transaction());
            let response = with_timeout(self.start_call(), proof::run(self.conn(), sql)).await;
            self.finish_check(CALL, response, proof::fault, Phase::Open).await
        }

        async fn savepoint(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open], "savepoint")?;
            self.expect_top_level("savepoint")?;
            let limit = self.start_call();
            let response = with_timeout(limit, PgTransactionManager::begin(self.conn(), None)).await;
            self.finish_call("savepoint", response, fault::of_statement, Phase::Open)
        }

        async fn release(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open], "release")?;
            self.expect_innermost_savepoint()?;
            let limit = self.start_call();
            let response = with_timeout(limit, PgTransactionManager::commit(self.conn())).await;
            self.finish_call("release", response, fault::of_statement, Phase::Open)
        }

        async fn rollback_to(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open, Phase::Failed], "rollback to the savepoint")?;
            self.expect_savepoint()?;
            let limit = self.start_call();
            let response = with_timeout(limit, roll_back_to_savepoint::<Postgres>(self.conn())).await;
            self.finish_call("rollback to the savepoint", response, fault::of_statement, Phase::Open)
        }

        async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open], "unclaim")?;
            self.claims.are_counted = false;
            let own_role = self.role.clone();
            let handler_role = self.current_role().await?;
            self.switch_role(&handler_role, &own_role).await?;
            let query = sqlx::query(self.installed.sql.unclaim.clone())
                .bind(consumer.as_str())
                .bind(texts(ids))
                .persistent(self.shared.options.named_statements);
            let limit = self.start_call();
            let response = with_timeout(limit, query.execute(self.conn())).await;
            let deleted =
                self.finish_call("unclaim", response, fault::of_statement, Phase::Open)?.rows_affected();
            if usize::try_from(deleted) != Ok(ids.len()) {
                return Err(self.abort(Phase::Failed, "unclaim: this transaction did not claim every id"));
            }
            self.claims.held = self.claims.held.saturating_sub(ids.len());
            self.switch_role(&own_role, &handler_role).await
        }

        async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
            self.full_proof(consumer, ids).await
        }

        async fn prove_and_commit(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<(), StoreError> {
            self.finish(consumer, ids, &mut || None).await
        }

        async fn commit_and_claim(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
            next: &mut NextClaim<'_>,
        ) -> Result<bool, StoreError> {
            self.finish(consumer, ids, next).await?;
            Ok(self.claimed_ahead.is_some())
        }

        async fn commit(&mut self) -> Result<(), StoreError> {
            self.commit_proved().await
        }

        async fn rollback(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open, Phase::Proved, Phase::Failed], "rollback")?;
            if self.claimed_ahead.take().is_some() {
                return self.roll_back_claim_ahead(fault::of_statement).await;
            }
            let handler_failed = self.phase == Phase::Open && self.claims.held > 0;
            self.may_be_stale |= handler_failed;
            let is_read_only = self.is_batch && self.protocol.is_dedicated;
            let has_duplicate = self.phase == Phase::Open && self.claims.has_duplicate;
            let has_only_duplicates = has_duplicate && !handler_failed;
            // A prepared connection never returns to the pool, so sqlx may count its transaction as still open.
            if has_only_duplicates && self.is_prepared && self.depth() == IN_TRANSACTION {
                let reset = if is_read_only { READ_WRITE_AGAIN } else { "" };
                return self.confirm_duplicate(&format!("ROLLBACK; {reset}; ")).await;
            }
            if handler_failed && self.depth() <= IN_TRANSACTION {
                self.expect_uncommitted().await?;
            }
            let limit = self.start_call();
            let conn = self.conn();
            let rollback = async {
                roll_back(conn).await?;
                if is_read_only {
                    sqlx::raw_sql(READ_WRITE_AGAIN).execute(conn).await?;
                }
                Ok(())
            };
            let response = with_timeout(limit, rollback).await;
            self.finish_check("rollback", response, fault::of_statement, Phase::Idle).await?;
            if has_duplicate { self.confirm_duplicate("").await } else { Ok(()) }
        }

        /// A conflict aborts the transaction, but does not roll it back.
        fn had_conflict(&self) -> bool {
            false
        }

        async fn has_records(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            const CALL: &str = "looking up inbox records";
            const SQL: &str =
                "SELECT message_id FROM {messages} WHERE consumer_name = $1 AND message_id = ANY ($2)";
            let arguments = [Literal::text(consumer.as_str()), Literal::array(&texts(ids))];
            let sql = inline(SQL, &self.installed.tables, &arguments);
            let rows = standalone::script(self, CALL, &sql).await?;
            let found: Vec<(String,)> = standalone::decode(CALL, &rows)?;
            if !found.is_empty() {
                self.confirm_duplicate("").await?;
            }
            Ok(claim_results(ids, found.into_iter().map(|(id,)| id).collect()))
        }

        async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
            let starts = counters::record_start(self, consumer, id).await?;
            if starts == 0 {
                self.confirm_duplicate("").await?;
            }
            Ok(starts)
        }

        fn expires_at(&self) -> Option<Instant> {
            self.expires_at
        }

        fn discard(mut self) {
            self.detach();
        }
    }
);

fn texts<'a>(ids: &[&'a MessageId]) -> Vec<&'a str> {
    ids.iter().map(|id| id.as_str()).collect()
}

impl Drop for PgSession {
    fn drop(&mut self) {
        // sqlx spawns a task to return a connection to the pool, and panics without a runtime.
        if self.phase != Phase::Idle || tokio::runtime::Handle::try_current().is_err() {
            self.detach();
        }
    }
}
