use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use aftercommit_inbox::driver::Session;
use aftercommit_inbox::driver::store::{InboxRecord, NextClaim};
use async_trait::async_trait;
use sqlx::mysql::{MySql, MySqlConnection, MySqlRow, MySqlTransactionManager};
use sqlx::pool::PoolConnection;
use sqlx_core::transaction::TransactionManager as _;

use super::claims::Transaction;
use super::driver::fetch;
use super::fault;
use super::inbox::Shared;
use super::plain::Plain;
use super::syntax::DIALECT;
use crate::counters;
use crate::dialect::forwarding::impl_session;
use crate::server::session_expiry;
use crate::session::{NestingChecks, Phase, claim_results, ids_of, roll_back_to_savepoint, untyped};
use crate::sharing::turns::Turn;
use crate::timeout::with_timeout;

/// A [`Session`] on one MySQL or MariaDB connection.
///
/// When dropped, the connection is closed if it is in a transaction or has run a consumer's handlers, which may have
/// changed its session state. Otherwise it returns to its pool.
#[must_use]
#[non_exhaustive]
pub struct MySqlSession {
    conn: Option<PoolConnection<MySql>>,
    pub(super) shared: Arc<Shared>,
    pub(super) phase: Phase,
    /// `None` while the session is idle or runs the store's own statements.
    pub(super) transaction: Option<Transaction>,
    pub(super) plain: Plain,
    /// Whether the server had already rolled back when the last rollback began.
    pub(super) had_conflict: bool,
    /// The id that the last COMMIT's query has claimed, and how many rows that affected.
    pub(super) claimed_ahead: Option<(MessageId, u64)>,
    /// Whether the connection has the [prepared](super::claims::prepare) statements. `None` until its first claim ahead tries that.
    pub(super) is_prepared: Option<bool>,
    /// The message that this transaction has set their arguments to.
    pub(super) arguments: Option<(ConsumerName, MessageId)>,
    /// Whether its commit releases [`WRITER_LOCK`](super::executor::WRITER_LOCK).
    pub(super) is_writer: bool,
    expires_at: Option<Instant>,
    pub(super) turn: Option<Turn>,
}

impl MySqlSession {
    pub(super) fn new(conn: PoolConnection<MySql>, shared: Arc<Shared>) -> Self {
        let expires_at = session_expiry(&shared.pool);
        Self {
            conn: Some(conn),
            shared,
            phase: Phase::Idle,
            transaction: None,
            plain: Plain::default(),
            had_conflict: false,
            claimed_ahead: None,
            is_prepared: None,
            arguments: None,
            is_writer: false,
            expires_at,
            turn: None,
        }
    }

    #[expect(clippy::expect_used, reason = "taken only by drop and discard, which end the session")]
    pub(super) fn conn(&mut self) -> &mut MySqlConnection {
        self.conn.as_mut().expect("a session has its connection until it ends")
    }

    /// Marks a call as in flight, so that a dropped future closes the connection. Returns the call's timeout.
    pub(super) fn start_call(&mut self) -> Duration {
        self.phase = Phase::InCall;
        self.shared.options.response_timeout()
    }

    /// Starts a call that runs SQL as it is.
    pub(super) async fn send(&mut self, sql: String) -> Result<Vec<MySqlRow>, sqlx::Error> {
        with_timeout(self.start_call(), fetch(self.conn(), sql)).await
    }

    /// Classifies a call's error and sets the next phase.
    pub(super) fn finish_call<T>(
        &mut self,
        call: &'static str,
        response: Result<T, sqlx::Error>,
        then: Phase,
    ) -> Result<T, StoreError> {
        self.phase.finish(response.map_err(|source| fault::error(call, source)), then)
    }

    /// Closes the socket at once and without a task; the server rolls back.
    fn detach(&mut self) {
        drop(self.conn.take().map(PoolConnection::detach));
    }
}

impl NestingChecks for MySqlSession {
    fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    fn depth(&mut self) -> usize {
        MySqlTransactionManager::get_transaction_depth(self.conn())
    }
}

impl_session!(
    #[async_trait]
    impl Session for MySqlSession {
        type Connection = MySqlConnection;

        async fn begin(&mut self) -> Result<(), StoreError> {
            self.start(None).await.map(drop)
        }

        async fn claim(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            let transaction = self.current(&[Phase::Open], "claim")?;
            let records = untyped(ids);
            self.claim_after(Vec::new(), transaction, Some((consumer, records.as_slice())), None).await
        }

        /// A batch keeps the usual lock timeout: MySQL's is whole seconds, and InnoDB detects a deadlock at once.
        async fn begin_and_claim_records(
            &mut self,
            consumer: &ConsumerName,
            records: &[InboxRecord],
        ) -> Result<Vec<bool>, StoreError> {
            if let Some((id, affected)) = self.claimed_ahead.take()
                && ids_of(records) == [&id]
            {
                return self.read_claims(consumer, &[&id], affected).await;
            }
            if let Some(conn) = &mut self.conn {
                conn.close_on_drop();
            }
            self.start(Some((consumer, records))).await.map_err(fault::claim_error)
        }

        fn before_handler(&mut self, id: &MessageId) {
            self.plain.running = self.shared.options.is_plain.then(|| id.clone());
        }

        async fn between_handlers(&mut self) -> Result<(), StoreError> {
            self.finish_running().await
        }

        async fn savepoint(&mut self) -> Result<(), StoreError> {
            self.current(&[Phase::Open], "savepoint")?;
            let response =
                with_timeout(self.start_call(), MySqlTransactionManager::begin(self.conn(), None)).await;
            self.finish_call("savepoint", response, Phase::Open)
        }

        async fn release(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open], "release")?;
            self.expect_innermost_savepoint()?;
            let response =
                with_timeout(self.start_call(), MySqlTransactionManager::commit(self.conn())).await;
            self.finish_call("release", response, Phase::Open)
        }

        async fn rollback_to(&mut self) -> Result<(), StoreError> {
            const CALL: &str = "rollback to the savepoint";
            self.phase.expect(&[Phase::Open, Phase::Failed], CALL)?;
            self.expect_savepoint()?;
            let response =
                with_timeout(self.start_call(), roll_back_to_savepoint::<MySql>(self.conn())).await;
            self.finish_call(CALL, response, Phase::Open)
        }

        async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
            self.delete_claims(consumer, ids).await
        }

        async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
            self.run_proof(consumer, ids).await
        }

        async fn commit(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Proved], "commit")?;
            self.commit_after(Vec::new(), None, None).await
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
            self.finish(consumer, ids, next).await.map(|()| self.claimed_ahead.is_some())
        }

        async fn rollback(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open, Phase::Proved, Phase::Failed], "rollback")?;
            self.roll_back().await
        }

        fn had_conflict(&self) -> bool {
            self.had_conflict
        }

        async fn has_records(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            let found =
                self.script("looking up inbox records", &DIALECT.select_recorded(consumer, ids)).await?;
            if !found.is_empty() {
                self.confirm_duplicate().await?;
            }
            Ok(claim_results(ids, found.iter().map(|row| row.string(0)).collect()))
        }

        async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
            let starts = counters::record_start(self, consumer, id).await?;
            if starts == 0 {
                self.confirm_duplicate().await?;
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

impl Drop for MySqlSession {
    fn drop(&mut self) {
        // sqlx spawns a task to return a connection to the pool, and panics without a runtime.
        if self.phase != Phase::Idle || tokio::runtime::Handle::try_current().is_err() {
            self.detach();
        } else if let Some(conn) = &mut self.conn {
            // sqlx does not notice the end of a handler's transaction. This resets its depth.
            MySqlTransactionManager::start_rollback(conn);
        }
    }
}
