use std::collections::HashSet;
use std::sync::Arc;

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::Session;
use aftercommit_inbox::driver::store::{InboxRecord, NextClaim};
use async_trait::async_trait;
use sqlx::pool::PoolConnection;
use sqlx::sqlite::{Sqlite, SqliteConnection, SqliteTransactionManager};
use sqlx::{Connection, SqlSafeStr};
use sqlx_core::transaction::TransactionManager;
use tokio::sync::OwnedMutexGuard;

use super::fault;
use super::file::DatabaseFile;
use super::hooks::Hooks;
use super::inbox::Shared;
use super::statements::BEGIN;
use crate::counters;
use crate::dialect::forwarding::impl_session;
use crate::session::{
    IN_SAVEPOINT, IN_TRANSACTION, NestingChecks, Phase, claim_results, ids_of, roll_back_to,
    roll_back_to_savepoint, untyped,
};

/// A [`Session`] on one SQLite connection.
///
/// The connection is closed when the session ends, so that its hooks never reach other users of the pool.
#[must_use]
pub struct SqliteSession {
    conn: Option<PoolConnection<Sqlite>>,
    pub(super) shared: Arc<Shared>,
    pub(super) hooks: Hooks,
    pub(super) db_file: Arc<DatabaseFile>,
    write_guard: Option<OwnedMutexGuard<()>>,
    /// The claims that this transaction holds.
    held: HashSet<(ConsumerName, MessageId)>,
    pub(super) phase: Phase,
}

impl SqliteSession {
    pub(super) fn new(
        conn: PoolConnection<Sqlite>,
        shared: Arc<Shared>,
        hooks: Hooks,
        db_file: Arc<DatabaseFile>,
    ) -> Self {
        Self {
            conn: Some(conn),
            shared,
            hooks,
            db_file,
            write_guard: None,
            held: HashSet::new(),
            phase: Phase::Idle,
        }
    }

    #[expect(clippy::expect_used, reason = "taken only by drop and discard, which end the session")]
    pub(super) fn conn(&mut self) -> &mut SqliteConnection {
        self.conn.as_mut().expect("a session has its connection until it ends")
    }

    pub(super) fn write_lock(&self) -> super::write_lock::WriteLock {
        Arc::clone(&self.db_file.write_lock)
    }

    /// Takes over the [lock](Self::write_lock) for the next transaction.
    pub(super) fn with_write_guard(mut self, guard: OwnedMutexGuard<()>) -> Self {
        self.write_guard = Some(guard);
        self
    }

    /// Waits for the other writers of this process.
    pub(super) async fn lock_for_write(&mut self) {
        if self.write_guard.is_none() {
            self.write_guard = Some(Arc::clone(&self.db_file.write_lock).lock_owned().await);
        }
        // From here on, a dropped future leaves the connection in an unknown state.
        self.phase = Phase::InCall;
        self.hooks.reset();
    }

    /// Ends the session if the file was moved, deleted or replaced.
    pub(super) fn expect_same_file(&mut self, call: &'static str) -> Result<(), StoreError> {
        self.db_file.expect_unchanged(call).inspect_err(|_| {
            self.phase = Phase::Dead;
            self.write_guard = None;
        })
    }

    /// Classifies a call's error and sets the next phase. An idle session releases the write lock.
    pub(super) fn finish_call<T>(
        &mut self,
        call: &'static str,
        response: Result<T, sqlx::Error>,
        classify: fn(&sqlx::Error) -> Fault,
        then: Phase,
    ) -> Result<T, StoreError> {
        let result =
            response.map_err(|source| fault::error(&self.shared.file(), classify(&source), call, source));
        let value = self.phase.finish(result, then)?;
        if then == Phase::Idle {
            self.write_guard = None;
        }
        Ok(value)
    }

    /// Waits for the rollback of a nested transaction that a handler has dropped. sqlx lowers its depth only when its worker thread
    /// has run that.
    async fn finish_dropped(&mut self, call: &'static str, depth: usize) -> Result<(), StoreError> {
        if self.depth() <= depth {
            return Ok(());
        }
        let phase = std::mem::replace(&mut self.phase, Phase::InCall);
        let response = self.conn().ping().await;
        self.finish_call(call, response, fault::of_statement, phase)
    }

    async fn claim_records(
        &mut self,
        consumer: &ConsumerName,
        records: &[InboxRecord],
    ) -> Result<Vec<bool>, StoreError> {
        self.phase.expect(&[Phase::Open], "claim")?;
        self.expect_top_level("claim")?;
        let event_types: serde_json::Value =
            records.iter().map(|record| (record.id.as_str(), record.event_type.as_deref())).collect();
        let query = sqlx::query_scalar(self.shared.sql.claim.clone())
            .bind(consumer.as_str())
            .bind(event_types.to_string());
        self.phase = Phase::InCall;
        let response = query.fetch_all(self.conn()).await;
        let inserted = self.finish_call("claim", response, fault::of_own, Phase::Open)?;
        let claimed = claim_results(&ids_of(records), inserted);
        let inserted = records.iter().zip(&claimed).filter(|(_, claimed)| **claimed);
        self.held.extend(inserted.map(|(record, _)| (consumer.clone(), record.id.clone())));
        Ok(claimed)
    }

    fn holds(&self, consumer: &ConsumerName, ids: &[&MessageId]) -> bool {
        ids.iter().all(|id| self.held.contains(&(consumer.clone(), (*id).clone())))
    }

    fn expect_not_rolled_back(&mut self) -> Result<(), StoreError> {
        if self.hooks.has_rolled_back() {
            return Err(self.abort(
                Phase::Dead,
                "a handler ended the transaction, directly or through an error that rolled it back",
            ));
        }
        Ok(())
    }

    fn close(&mut self) {
        let Some(conn) = self.conn.take() else {
            return;
        };
        let conn = conn.detach();
        let write_guard = self.write_guard.take();
        // The connection's worker thread still has to roll back. Holding the guard until then keeps this process's next
        // writer from polling the file lock.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                let _ = conn.close().await;
                drop(write_guard);
            });
        }
    }
}

impl NestingChecks for SqliteSession {
    fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
    }

    fn depth(&mut self) -> usize {
        SqliteTransactionManager::get_transaction_depth(self.conn())
    }
}

impl_session!(
    #[async_trait]
    impl Session for SqliteSession {
        type Connection = SqliteConnection;

        async fn begin(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Idle], "begin")?;
            self.lock_for_write().await;
            self.expect_same_file("begin")?;
            self.held.clear();
            let response = SqliteTransactionManager::begin(self.conn(), Some(BEGIN.into_sql_str())).await;
            self.finish_call("begin", response, fault::of_begin, Phase::Open)
        }

        async fn claim(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            self.claim_records(consumer, &untyped(ids)).await
        }

        async fn begin_and_claim_records(
            &mut self,
            consumer: &ConsumerName,
            records: &[InboxRecord],
        ) -> Result<Vec<bool>, StoreError> {
            self.begin().await?;
            self.claim_records(consumer, records).await
        }

        /// A hook refuses a handler's COMMIT, so none can affect another message.
        fn before_handler(&mut self, _: &MessageId) {}

        async fn between_handlers(&mut self) -> Result<(), StoreError> {
            const CALL: &str = "checking the transaction";
            self.finish_dropped(CALL, IN_TRANSACTION).await?;
            self.expect_not_rolled_back()?;
            self.expect_top_level(CALL)
        }

        async fn savepoint(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open], "savepoint")?;
            self.expect_not_rolled_back()?;
            self.expect_top_level("savepoint")?;
            self.phase = Phase::InCall;
            let response = SqliteTransactionManager::begin(self.conn(), None).await;
            self.finish_call("savepoint", response, fault::of_statement, Phase::Open)
        }

        async fn release(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open], "release")?;
            self.finish_dropped("release", IN_SAVEPOINT).await?;
            self.expect_not_rolled_back()?;
            self.expect_innermost_savepoint()?;
            self.phase = Phase::InCall;
            let response = SqliteTransactionManager::commit(self.conn()).await;
            self.finish_call("release", response, fault::of_statement, Phase::Open)
        }

        async fn rollback_to(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open, Phase::Failed], "rollback to the savepoint")?;
            self.expect_not_rolled_back()?;
            self.expect_savepoint()?;
            self.phase = Phase::InCall;
            let response = roll_back_to_savepoint::<Sqlite>(self.conn()).await;
            self.finish_call("rollback to the savepoint", response, fault::of_statement, Phase::Open)
        }

        async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open], "unclaim")?;
            self.expect_not_rolled_back()?;
            // An earlier transaction's inbox record must never be deleted.
            if !self.holds(consumer, ids) {
                return Err(self.abort(Phase::Failed, "unclaim: this transaction did not claim every id"));
            }
            let query = sqlx::query(self.shared.sql.unclaim.clone()).bind(consumer.as_str()).bind(json(ids));
            self.phase = Phase::InCall;
            let response = query.execute(self.conn()).await;
            self.finish_call("unclaim", response, fault::of_statement, Phase::Open)?;
            for id in ids {
                self.held.remove(&(consumer.clone(), (*id).clone()));
            }
            Ok(())
        }

        async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open, Phase::Proved], "the proof")?;
            self.finish_dropped("the proof", IN_TRANSACTION).await?;
            self.expect_top_level("the proof")?;
            let query = sqlx::query_scalar::<_, i64>(self.shared.sql.prove.clone())
                .bind(consumer.as_str())
                .bind(json(ids));
            self.phase = Phase::InCall;
            let response = query.fetch_one(self.conn()).await;
            let held = self.finish_call("the proof", response, fault::of_statement, Phase::Failed)?;
            // Checked after the statement, when everything queued on the connection has run.
            self.expect_not_rolled_back()?;
            let same = self.held.len() == ids.len() && self.holds(consumer, ids);
            if !same || usize::try_from(held) != Ok(ids.len()) {
                return Err(
                    self.abort(Phase::Failed, "the transaction does not hold exactly what it claimed")
                );
            }
            self.phase = Phase::Proved;
            Ok(())
        }

        async fn commit(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Proved], "commit")?;
            self.phase = Phase::InCall;
            self.hooks.arm();
            let response = SqliteTransactionManager::commit(self.conn()).await;
            self.hooks.disarm();
            self.finish_call("commit", response, fault::of_commit, Phase::Idle)?;
            if self.db_file.is_unchanged() {
                return Ok(());
            }
            self.phase = Phase::Dead;
            Err(self.db_file.changed_error(Fault::Unknown, "commit"))
        }

        async fn rollback(&mut self) -> Result<(), StoreError> {
            self.phase.expect(&[Phase::Open, Phase::Proved, Phase::Failed], "rollback")?;
            self.expect_not_rolled_back()?;
            self.phase = Phase::InCall;
            let response = roll_back_to::<Sqlite>(self.conn(), 0).await;
            self.finish_call("rollback", response, fault::of_statement, Phase::Idle)
        }

        async fn prove_and_commit(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<(), StoreError> {
            self.prove(consumer, ids).await?;
            self.commit().await
        }

        /// There is no round trip to save, and a claim would keep the write lock.
        async fn commit_and_claim(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
            _: &mut NextClaim<'_>,
        ) -> Result<bool, StoreError> {
            self.prove_and_commit(consumer, ids).await.map(|()| false)
        }

        /// The transaction holds the only write lock from its beginning.
        fn had_conflict(&self) -> bool {
            false
        }

        async fn has_records(
            &mut self,
            consumer: &ConsumerName,
            ids: &[&MessageId],
        ) -> Result<Vec<bool>, StoreError> {
            let claimed = self.begin_and_claim(consumer, ids).await?;
            self.rollback().await?;
            Ok(claimed.into_iter().map(|is_new| !is_new).collect())
        }

        async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
            counters::record_start(self, consumer, id).await
        }

        /// No server limits the lifetime of its connection.
        fn expires_at(&self) -> Option<std::time::Instant> {
            None
        }

        fn discard(mut self) {
            self.close();
        }
    }
);

fn json(ids: &[&MessageId]) -> String {
    let ids: Vec<_> = ids.iter().map(|id| id.as_str()).collect();
    serde_json::Value::from(ids).to_string()
}

impl Drop for SqliteSession {
    fn drop(&mut self) {
        self.close();
    }
}
