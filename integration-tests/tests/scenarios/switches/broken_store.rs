//! An SQLite store that violates one guarantee.

use std::error::Error;
use std::sync::Arc;

use aftercommit_conformance::inbox::{Books, Effect, Ledger};
use aftercommit_core::{BoxError, ConsumerName, Failure, MessageId};
use aftercommit_inbox::{Failures, Fault, InboxStore, Session, StoreError};
use aftercommit_integration_tests::books::SqliteBooks;
use aftercommit_sql::sqlx::sqlite::SqliteConnection;
use aftercommit_sql::{SqliteInbox, SqliteSession};
use async_trait::async_trait;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    ClaimAlwaysSucceeds,
    ClaimNeverSucceeds,
    /// Like PostgreSQL's driver without the proof: COMMIT of an aborted transaction returns `Ok`.
    ProofAlwaysHolds,
    CommitDidNotHappen,
    CommitReportsRefused,
    UnclaimIsNoOp,
    ForgetIsNoOp,
    StartsAreNeverForgotten,
    StartsAreNotCounted,
}

pub(crate) struct BrokenBooks {
    pub(crate) defect: Option<Defect>,
}

#[async_trait]
impl Books for BrokenBooks {
    type Store = BrokenInbox;

    fn product(&self) -> &'static str {
        "sqlite"
    }

    fn one_writer(&self) -> Option<&'static str> {
        SqliteBooks.one_writer()
    }

    async fn open(&self, trial: &str) -> Result<Arc<dyn Ledger<BrokenInbox>>, BoxError> {
        Ok(Arc::new(BrokenLedger { inner: SqliteBooks.open(trial).await?, defect: self.defect }))
    }
}

struct BrokenLedger {
    inner: Arc<dyn Ledger<SqliteInbox>>,
    defect: Option<Defect>,
}

#[async_trait]
impl Ledger<BrokenInbox> for BrokenLedger {
    async fn store(&self) -> Result<BrokenInbox, BoxError> {
        Ok(BrokenInbox { inner: self.inner.store().await?, defect: self.defect })
    }

    async fn record(&self, db: &mut SqliteConnection, effect: &Effect) -> Result<(), Failure> {
        self.inner.record(db, effect).await
    }

    async fn stumble(&self, db: &mut SqliteConnection) -> Result<(), Failure> {
        self.inner.stumble(db).await
    }

    async fn raw(&self, db: &mut SqliteConnection, sql: &'static str) -> Result<(), Failure> {
        self.inner.raw(db, sql).await
    }

    async fn effects(&self) -> Result<Vec<Effect>, BoxError> {
        self.inner.effects().await
    }

    async fn handled(&self) -> Result<Vec<(String, String)>, BoxError> {
        self.inner.handled().await
    }

    async fn failures(&self) -> Result<u64, BoxError> {
        self.inner.failures().await
    }

    async fn strike(&self) -> Result<(), BoxError> {
        self.inner.strike().await
    }
}

pub(crate) struct BrokenInbox {
    inner: SqliteInbox,
    defect: Option<Defect>,
}

#[async_trait]
impl InboxStore for BrokenInbox {
    type Connection = SqliteConnection;
    type Session = BrokenSession;

    fn product(&self) -> &'static str {
        self.inner.product()
    }

    fn max_sessions(&self) -> usize {
        self.inner.max_sessions()
    }

    async fn check(&self) -> Result<(), StoreError> {
        self.inner.check().await
    }

    async fn open(&self) -> Result<BrokenSession, StoreError> {
        let inner = self.inner.open().await?;
        Ok(BrokenSession { inner, defect: self.defect, held: Vec::new(), is_aborted: false })
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<Fault> {
        self.inner.classify(error)
    }
}

pub(crate) struct BrokenSession {
    inner: SqliteSession,
    defect: Option<Defect>,
    /// The ids actually claimed.
    held: Vec<MessageId>,
    is_aborted: bool,
}

impl BrokenSession {
    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }
}

#[async_trait]
impl Session for BrokenSession {
    type Connection = SqliteConnection;

    async fn begin(&mut self) -> Result<(), StoreError> {
        (self.held, self.is_aborted) = (Vec::new(), false);
        self.inner.begin().await
    }

    async fn claim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<Vec<bool>, StoreError> {
        let claimed = self.inner.claim(consumer, ids).await?;
        self.held =
            ids.iter().zip(&claimed).filter(|(_, claimed)| **claimed).map(|(id, _)| (*id).clone()).collect();
        Ok(match self.defect {
            Some(Defect::ClaimAlwaysSucceeds) => vec![true; ids.len()],
            Some(Defect::ClaimNeverSucceeds) => vec![false; ids.len()],
            _ => claimed,
        })
    }

    fn connection(&mut self) -> &mut SqliteConnection {
        self.inner.connection()
    }

    async fn savepoint(&mut self) -> Result<(), StoreError> {
        self.inner.savepoint().await
    }

    async fn release(&mut self) -> Result<(), StoreError> {
        self.inner.release().await
    }

    async fn rollback_to(&mut self) -> Result<(), StoreError> {
        self.inner.rollback_to().await
    }

    async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        if self.has(Defect::UnclaimIsNoOp) {
            return Ok(());
        }
        self.inner.unclaim(consumer, ids).await
    }

    async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        let held: Vec<&MessageId> = self.held.iter().collect();
        // The proof would detect these two mutations.
        let blind = self.has(Defect::ClaimAlwaysSucceeds) || self.has(Defect::UnclaimIsNoOp);
        let ids = if blind { held.as_slice() } else { ids };
        let proof = self.inner.prove(consumer, ids).await;
        if self.has(Defect::ProofAlwaysHolds) {
            self.is_aborted = proof.is_err();
            return Ok(());
        }
        proof
    }

    async fn commit(&mut self) -> Result<(), StoreError> {
        if self.is_aborted {
            return Ok(());
        }
        if self.has(Defect::CommitDidNotHappen) {
            return self.inner.rollback().await;
        }
        self.inner.commit().await?;
        if self.has(Defect::CommitReportsRefused) {
            return Err(StoreError::new(Fault::Refused, "not committed"));
        }
        Ok(())
    }

    async fn rollback(&mut self) -> Result<(), StoreError> {
        self.inner.rollback().await
    }

    async fn record_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError> {
        self.inner.record_failure(consumer, id, error).await
    }

    async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
        let starts = self.inner.record_start(consumer, id).await?;
        Ok(if self.has(Defect::StartsAreNotCounted) { starts.min(1) } else { starts })
    }

    async fn forget_starts(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<(), StoreError> {
        if self.has(Defect::StartsAreNeverForgotten) {
            return Ok(());
        }
        self.inner.forget_starts(consumer, id).await
    }

    async fn forget_attempts(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<(), StoreError> {
        if self.has(Defect::ForgetIsNoOp) {
            return Ok(());
        }
        self.inner.forget_attempts(consumer, id).await
    }

    fn discard(self) {
        self.inner.discard();
    }
}
