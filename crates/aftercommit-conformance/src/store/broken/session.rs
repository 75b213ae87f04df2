use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::failures::FailureSession;
use aftercommit_inbox::driver::store::{Counters, InboxRecord, NextClaim};
use aftercommit_inbox::driver::{Failures, Session};
use async_trait::async_trait;
use parking_lot::Mutex;
use time::OffsetDateTime;

use super::defect::Broken;
use super::defect::Defect::{self, Store};

/// A session of a [`BrokenStore`](super::BrokenStore).
#[derive(Debug)]
pub struct BrokenSession<X: Session> {
    inner: Option<X>,
    defect: Defect,
    kept: Arc<Mutex<Vec<X>>>,
    /// How many sessions of the store are in a transaction.
    open: Arc<AtomicUsize>,
    is_open: bool,
    held: Option<(ConsumerName, Vec<MessageId>)>,
}

impl<X: Session> BrokenSession<X> {
    pub(super) const fn new(
        inner: X,
        defect: Defect,
        kept: Arc<Mutex<Vec<X>>>,
        open: Arc<AtomicUsize>,
    ) -> Self {
        Self { inner: Some(inner), defect, kept, open, is_open: false, held: None }
    }

    #[expect(clippy::expect_used, reason = "taken only at the end")]
    fn inner(&mut self) -> &mut X {
        self.inner.as_mut().expect("a session has its connection until it ends")
    }

    fn is(&self, broken: Broken) -> bool {
        self.defect == Store(broken)
    }

    fn consumer(&self, consumer: &ConsumerName) -> ConsumerName {
        let name = match self.defect {
            Store(Broken::FoldsCase) => consumer.as_str().to_lowercase(),
            Store(Broken::ForgetsConsumers) => "billing".to_owned(),
            _ => return consumer.clone(),
        };
        ConsumerName::new(name).unwrap_or_else(|_| consumer.clone())
    }

    fn id(&self, id: &MessageId) -> MessageId {
        let text = match self.defect {
            Store(Broken::FoldsCase) => id.as_str().to_lowercase(),
            Store(Broken::CutsIds) => id.as_str().chars().take(100).collect(),
            _ => return id.clone(),
        };
        MessageId::new(text).unwrap_or_else(|_| id.clone())
    }

    fn ids(&self, ids: &[&MessageId]) -> Vec<MessageId> {
        ids.iter().map(|id| self.id(id)).collect()
    }

    /// Proves what was claimed and commits.
    async fn commit_anyway(&mut self) -> Result<(), StoreError> {
        if let Some((consumer, ids)) = self.held.clone() {
            self.inner().connection();
            self.inner().prove(&consumer, &ids.iter().collect::<Vec<_>>()).await?;
        }
        self.inner().commit().await
    }

    fn ended(&mut self) {
        if std::mem::take(&mut self.is_open) {
            self.open.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

#[async_trait]
impl<X: Session + 'static> Session for BrokenSession<X> {
    type Connection = X::Connection;

    async fn begin(&mut self) -> Result<(), StoreError> {
        if self.is_open {
            let result = self.inner().begin().await;
            return if self.is(Broken::BeginsTwice) { Ok(()) } else { result };
        }
        if self.is(Broken::NeverWaits) && self.open.load(Ordering::SeqCst) > 0 {
            return Err(StoreError::new(Fault::Conflict, "another transaction is open"));
        }
        self.open.fetch_add(1, Ordering::SeqCst);
        self.is_open = true;
        self.held = None;
        self.inner().begin().await
    }

    async fn claim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<Vec<bool>, StoreError> {
        let (consumer, ids) = (self.consumer(consumer), self.ids(ids));
        let refs: Vec<_> = ids.iter().collect();
        let mut results = self.inner().claim(&consumer, &refs).await?;
        let held =
            ids.iter().zip(&results).filter(|(_, is_new)| **is_new).map(|(id, _)| id.clone()).collect();
        self.held = Some((consumer, held));
        match self.defect {
            Store(Broken::ClaimsTwice) | Defect::ClaimAlwaysSucceeds => results.fill(true),
            Defect::ClaimNeverSucceeds => results.fill(false),
            Store(Broken::TurnsAnswersRound) => results.reverse(),
            Store(Broken::ChokesOnDuplicates) if results.contains(&false) => {
                return Err(StoreError::new(Fault::Refused, "duplicate key"));
            }
            _ => {}
        }
        Ok(results)
    }

    fn connection(&mut self) -> &mut X::Connection {
        self.inner().connection()
    }

    async fn savepoint(&mut self) -> Result<(), StoreError> {
        if self.is(Broken::SetsNoSavepoints) && self.is_open {
            return Ok(());
        }
        self.inner().savepoint().await
    }

    async fn release(&mut self) -> Result<(), StoreError> {
        if self.is(Broken::SetsNoSavepoints) {
            return Ok(());
        }
        self.inner().release().await
    }

    async fn rollback_to(&mut self) -> Result<(), StoreError> {
        match self.defect {
            Store(Broken::SetsNoSavepoints) => Ok(()),
            Store(Broken::RollsBackAll) => {
                self.inner().rollback().await?;
                self.inner().begin().await
            }
            _ => self.inner().rollback_to().await,
        }
    }

    async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        if matches!(self.defect, Store(Broken::UnclaimsNothing) | Defect::UnclaimIsNoOp) {
            return Ok(());
        }
        let (consumer, ids) = (self.consumer(consumer), self.ids(ids));
        let done = self.inner().unclaim(&consumer, &ids.iter().collect::<Vec<_>>()).await;
        if let Some((_, held)) = &mut self.held {
            held.retain(|id| !ids.contains(id));
        }
        if self.is(Broken::UnclaimsAnything) { Ok(()) } else { done }
    }

    async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        let (mut consumer, mut ids) = (self.consumer(consumer), self.ids(ids));
        if let Store(Broken::ProvesTheWrongIds) | Defect::ClaimAlwaysSucceeds | Defect::UnclaimIsNoOp =
            self.defect
            && let Some((owner, held)) = &self.held
        {
            (consumer, ids) = (owner.clone(), held.clone());
        }
        let proved = self.inner().prove(&consumer, &ids.iter().collect::<Vec<_>>()).await;
        match self.defect {
            Store(Broken::ProvesAlways) | Defect::ProofAlwaysHolds => Ok(()),
            _ => proved,
        }
    }

    async fn commit(&mut self) -> Result<(), StoreError> {
        let committed = match self.defect {
            Store(Broken::CommitsUnproved) => self.commit_anyway().await,
            Store(Broken::CommitsNothing) => self.inner().rollback().await,
            _ => self.inner().commit().await,
        };
        if committed.is_ok() {
            self.ended();
        }
        match (self.defect, committed) {
            (Store(Broken::SwallowsCommitErrors) | Defect::ProofAlwaysHolds, Err(_)) => Ok(()),
            (Defect::CommitReportsRefused, Ok(())) => Err(StoreError::new(Fault::Refused, "not committed")),
            (Store(Broken::MistakesRefusals), Err(error)) if error.fault() == Fault::Refused => {
                Err(StoreError::new(Fault::Unknown, "no response"))
            }
            (_, committed) => committed,
        }
    }

    async fn rollback(&mut self) -> Result<(), StoreError> {
        self.ended();
        match self.defect {
            Store(Broken::RollbackCommits) => match self.commit_anyway().await {
                Ok(()) => Ok(()),
                Err(_) => self.inner().rollback().await,
            },
            Store(Broken::RollsBackAnything) => self.inner().rollback().await.or(Ok(())),
            _ => self.inner().rollback().await,
        }
    }

    async fn counters(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<Counters, StoreError> {
        let (consumer, id) = (self.consumer(consumer), self.id(id));
        self.inner().counters(&consumer, &id).await
    }

    async fn record_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError> {
        let (consumer, id) = (self.consumer(consumer), self.id(id));
        match self.defect {
            Store(Broken::CountsNothing) => {
                let now = OffsetDateTime::now_utc();
                return Ok(Failures { count: 1, first_at: now, last_at: now });
            }
            Store(Broken::ChokesOnNul) if error.contains('\0') => {
                return Err(StoreError::new(Fault::Refused, "invalid byte"));
            }
            Store(Broken::CountsTwice) => drop(self.inner().record_failure(&consumer, &id, error).await?),
            _ => {}
        }
        let error = if self.is(Broken::LosesTexts) { "" } else { error };
        let mut failures = self.inner().record_failure(&consumer, &id, error).await?;
        if self.is(Broken::MovesFirstTimes) {
            failures.first_at = failures.last_at;
        }
        Ok(failures)
    }

    async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
        let (consumer, id) = (self.consumer(consumer), self.id(id));
        if self.is(Broken::MixesCounters) {
            self.inner().record_failure(&consumer, &id, "a start").await?;
        }
        if self.is(Broken::StartsTwice) {
            self.inner().record_start(&consumer, &id).await?;
        }
        let starts = self.inner().record_start(&consumer, &id).await?;
        Ok(match self.defect {
            Store(Broken::StartsHandled) => starts.max(1),
            Defect::StartsAreNotCounted => starts.min(1),
            _ => starts,
        })
    }

    async fn forget_starts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        if matches!(self.defect, Store(Broken::ForgetsNothing) | Defect::StartsAreNeverForgotten) {
            return Ok(());
        }
        let consumer = self.consumer(consumer);
        let ids = self.ids(ids);
        self.inner().forget_starts_of(&consumer, &ids.iter().collect::<Vec<_>>()).await
    }

    async fn forget_attempts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        if matches!(self.defect, Store(Broken::ForgetsNothing) | Defect::ForgetIsNoOp) {
            return Ok(());
        }
        let consumer = self.consumer(consumer);
        let ids = self.ids(ids);
        self.inner().forget_attempts_of(&consumer, &ids.iter().collect::<Vec<_>>()).await
    }

    // The combined calls consist of the single ones, so that they have the same defects.
    async fn begin_and_claim_records(
        &mut self,
        consumer: &ConsumerName,
        records: &[InboxRecord],
    ) -> Result<Vec<bool>, StoreError> {
        let ids: Vec<&MessageId> = records.iter().map(|record| &record.id).collect();
        self.begin().await?;
        self.claim(consumer, &ids).await
    }

    /// Its claims have no types. It finds every id, so that a defect of a claim shows as that.
    async fn read_records(
        &mut self,
        _: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<InboxRecord>, StoreError> {
        Ok(ids.iter().map(|&id| id.clone().into()).collect())
    }

    async fn prove_and_commit(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        self.prove(consumer, ids).await?;
        self.commit().await
    }

    async fn commit_and_claim(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        _: &mut NextClaim<'_>,
    ) -> Result<bool, StoreError> {
        self.prove_and_commit(consumer, ids).await.map(|()| false)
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

    async fn record_first_starts(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        let mut recorded = Vec::new();
        for id in ids {
            let has_start = self.counters(consumer, id).await?.starts > 0;
            recorded.push(!has_start && self.record_start(consumer, id).await? > 0);
        }
        Ok(recorded)
    }

    async fn record_dead_letter(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
    ) -> Result<(), StoreError> {
        self.forget_attempts_of(consumer, &[id]).await
    }

    fn before_handler(&mut self, id: &MessageId) {
        let id = self.id(id);
        self.inner().before_handler(&id);
    }

    async fn between_handlers(&mut self) -> Result<(), StoreError> {
        let checked = self.inner().between_handlers().await;
        match self.defect {
            Store(Broken::ProvesAlways) | Defect::ProofAlwaysHolds => Ok(()),
            _ => checked,
        }
    }

    fn had_conflict(&self) -> bool {
        self.inner.as_ref().is_some_and(Session::had_conflict)
    }

    fn failures(&mut self) -> &mut dyn FailureSession {
        self.inner().failures()
    }

    fn expires_at(&self) -> Option<Instant> {
        self.inner.as_ref()?.expires_at()
    }

    fn discard(mut self) {
        if let Some(inner) = self.inner.take_if(|_| self.defect != Store(Broken::KeepsDropped)) {
            inner.discard();
        }
    }
}

impl<X: Session> Drop for BrokenSession<X> {
    fn drop(&mut self) {
        self.ended();
        if self.defect == Store(Broken::KeepsDropped) {
            self.kept.lock().extend(self.inner.take());
        }
    }
}
