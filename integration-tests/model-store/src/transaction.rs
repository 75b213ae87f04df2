//! [`Session`]: the claims, the proof and the end of a handler's transaction.

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::failures::FailureSession;
use aftercommit_inbox::driver::store::{
    BATCH_LOCK_TIMEOUT, CLAIM_LOCK_TIMEOUT, Counters, InboxRecord, NextClaim,
};
use aftercommit_inbox::driver::{Failures, Session};
use async_trait::async_trait;

use crate::connection::Connection;
use crate::counters;
use crate::engine::Engine;
use crate::error::{Error, Executed, claim_error};
use crate::rows::{MessageKey, RecordRow, message_keys};
use crate::session::{Call, ModelSession, Phase};

struct Claim {
    key: MessageKey,
    record: InboxRecord,
}

impl Claim {
    fn new(consumer: &ConsumerName, record: InboxRecord) -> Self {
        Self { key: (consumer.clone(), record.id.clone()), record }
    }
}

const IN_TRANSACTION: &[Phase] = &[Phase::Open, Phase::Proved];
const ROLLBACK: Call = Call::new("rollback", &[Phase::Open, Phase::Proved, Phase::Failed], Phase::Idle);

fn insert_claims(db: &mut Engine, claims: &[Claim]) -> Executed<Vec<bool>> {
    let began_at = db.begin();
    db.transaction.is_marked = true;
    let insert = |claim: &Claim| {
        db.records.insert(&claim.key, RecordRow { processed_at: began_at, record: claim.record.clone() })
    };
    claims.iter().map(insert).collect()
}

fn begin_and_claim(db: &mut Engine, claims: &[Claim]) -> Executed<Vec<bool>> {
    db.transaction.lock_timeout = Some(CLAIM_LOCK_TIMEOUT);
    let claimed = insert_claims(db, claims)?;
    db.transaction.lock_timeout = (claims.len() > 1).then_some(BATCH_LOCK_TIMEOUT);
    Ok(claimed)
}

fn prove(db: &Engine, keys: &[MessageKey], claims: usize) -> Executed {
    db.expect_intact()?;
    let is_exact = keys.len() == claims && keys.iter().all(|key| db.records.contains(key));
    if is_exact { Ok(()) } else { Err(Error::ClaimMissing.into()) }
}

impl ModelSession {
    async fn begin_with(&mut self, name: &'static str, claims: Vec<Claim>) -> Result<Vec<bool>, StoreError> {
        let is_batch = claims.len() > 1;
        let claimed =
            self.call(Call::new(name, &[Phase::Idle], Phase::Open), move |db| begin_and_claim(db, &claims));
        let claimed = claimed.await.map_err(claim_error)?;
        self.claims = claimed.iter().filter(|is_new| **is_new).count();
        (self.connection.is_in_batch, self.connection.has_handler_committed) = (is_batch, false);
        Ok(claimed)
    }
}

#[async_trait]
impl Session for ModelSession {
    type Connection = Connection;

    async fn begin(&mut self) -> Result<(), StoreError> {
        self.begin_with("begin", Vec::new()).await.map(drop)
    }

    async fn claim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<Vec<bool>, StoreError> {
        let claims: Vec<Claim> = ids.iter().map(|&id| Claim::new(consumer, id.clone().into())).collect();
        let claim = move |db: &mut Engine| db.expect_intact().and_then(|()| insert_claims(db, &claims));
        let claimed = self.call(Call::in_transaction("claim"), claim).await?;
        self.claims += claimed.iter().filter(|is_new| **is_new).count();
        Ok(claimed)
    }

    async fn begin_and_claim_records(
        &mut self,
        consumer: &ConsumerName,
        records: &[InboxRecord],
    ) -> Result<Vec<bool>, StoreError> {
        if let Some((id, is_new)) = self.claimed_ahead.take()
            && matches!(records, [record] if record.id == id)
        {
            return Ok(vec![is_new]);
        }
        let claims = records.iter().map(|record| Claim::new(consumer, record.clone())).collect();
        self.begin_with("claim", claims).await
    }

    async fn read_records(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<InboxRecord>, StoreError> {
        const CALL: &str = "reading inbox records";
        let keys = message_keys(consumer, ids);
        let read = move |db: &Engine| -> Vec<InboxRecord> {
            keys.iter().filter_map(|key| db.records.get(key)).map(|row| row.record.clone()).collect()
        };
        if self.phase == Phase::Open {
            self.call(Call::in_transaction(CALL), move |db| Ok(read(db))).await
        } else {
            self.read(CALL, read).await
        }
    }

    /// A handler's COMMIT is refused in a batch, so none can affect another message.
    fn before_handler(&mut self, _: &MessageId) {}

    async fn between_handlers(&mut self) -> Result<(), StoreError> {
        if self.connection.is_in_batch {
            return Ok(());
        }
        self.call(Call::in_transaction("checking the transaction"), |db| db.expect_intact()).await
    }

    fn connection(&mut self) -> &mut Connection {
        if self.phase == Phase::Proved {
            self.phase = Phase::Open;
        }
        &mut self.connection
    }

    async fn savepoint(&mut self) -> Result<(), StoreError> {
        self.call(Call::in_transaction("savepoint"), Engine::savepoint).await
    }

    async fn release(&mut self) -> Result<(), StoreError> {
        self.call(Call::in_transaction("release"), Engine::release_savepoint).await
    }

    async fn rollback_to(&mut self) -> Result<(), StoreError> {
        let call = Call::new("rollback to the savepoint", &[Phase::Open, Phase::Failed], Phase::Open);
        self.call(call, Engine::roll_back_savepoint).await
    }

    async fn unclaim(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        let keys = message_keys(consumer, ids);
        self.call(Call::in_transaction("unclaim"), move |db| {
            db.expect_not_failed()?;
            for key in &keys {
                let is_own = db.records.has_written(key);
                db.records.delete_if(key, |_| is_own)?.ok_or(Error::ClaimMissing)?;
            }
            Ok(())
        })
        .await?;
        self.claims -= ids.len();
        Ok(())
    }

    async fn prove(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<(), StoreError> {
        let (keys, claims) = (message_keys(consumer, ids), self.claims);
        self.call(Call::new("the proof", IN_TRANSACTION, Phase::Proved), move |db| prove(db, &keys, claims))
            .await
    }

    async fn commit(&mut self) -> Result<(), StoreError> {
        self.end(Call::commit("commit", &[Phase::Proved], Error::of_commit), Engine::commit).await
    }

    async fn prove_and_commit(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        self.commit_and_claim(consumer, ids, &mut || None).await.map(drop)
    }

    async fn commit_and_claim(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        next: &mut NextClaim<'_>,
    ) -> Result<bool, StoreError> {
        let next = if self.connection.is_in_batch { None } else { next() };
        let ahead = next.clone().map(|record| [Claim::new(consumer, record)]);
        let (mut uncommitted, claims) = (Some(message_keys(consumer, ids)), self.claims);
        // The client learns of the commit only when the claim has stopped waiting.
        let response =
            self.call(Call::commit("commit", IN_TRANSACTION, Error::of_proof_with_commit), move |db| {
                if let Some(keys) = uncommitted.take() {
                    prove(db, &keys, claims)?;
                    db.commit();
                }
                ahead.as_ref().map_or(Ok(false), |claim| Ok(begin_and_claim(db, claim)? == [true]))
            });
        match (response.await, next) {
            (Ok(is_new), Some(InboxRecord { id, .. })) => {
                (self.phase, self.claims, self.claimed_ahead) =
                    (Phase::Open, is_new.into(), Some((id, is_new)));
                Ok(true)
            }
            // Only the claim can have waited for a lock.
            (Err(error), Some(_)) if error.fault() == Fault::Conflict => {
                let unknown = |error| StoreError::new(Fault::Unknown, "commit failed").with_source(error);
                self.end(ROLLBACK, Engine::roll_back).await.map(|()| false).map_err(unknown)
            }
            (response, _) => response.map(|_| false),
        }
    }

    async fn rollback(&mut self) -> Result<(), StoreError> {
        let has_handler_run =
            self.claimed_ahead.take().is_none() && self.phase == Phase::Open && self.claims > 0;
        let has_handler_committed = self.connection.has_handler_committed;
        self.call(ROLLBACK, move |db| {
            let has_ended = has_handler_committed || db.transaction.began_at.is_none();
            db.roll_back();
            if has_handler_run && has_ended { Err(Error::EndedTransaction.into()) } else { Ok(()) }
        })
        .await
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
        let keys = message_keys(consumer, ids);
        self.read("looking up inbox records", |db| keys.iter().map(|key| db.records.contains(key)).collect())
            .await
    }

    async fn counters(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<Counters, StoreError> {
        let key = (consumer.clone(), id.clone());
        self.read("reading attempt counters", |db| counters::read(db, &key)).await
    }

    async fn record_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError> {
        let (key, error) = ((consumer.clone(), id.clone()), readable(error, MAX_ERROR));
        self.autocommit("counting a failure", move |db| counters::record_failure(db, &key, &error)).await
    }

    async fn record_start(&mut self, consumer: &ConsumerName, id: &MessageId) -> Result<u32, StoreError> {
        let key = (consumer.clone(), id.clone());
        self.autocommit("counting a start", move |db| counters::record_start(db, &key)).await
    }

    async fn record_first_starts(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        let keys = message_keys(consumer, ids);
        self.autocommit("recording starts", move |db| {
            keys.iter().map(|key| counters::record_first_start(db, key)).collect()
        })
        .await
    }

    async fn forget_starts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        let keys = message_keys(consumer, ids);
        self.autocommit("clearing start counters", move |db| {
            keys.iter().try_for_each(|key| counters::forget_starts(db, key))
        })
        .await
    }

    async fn forget_attempts_of(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        let keys = message_keys(consumer, ids);
        self.autocommit("clearing attempt counters", move |db| {
            keys.iter().try_for_each(|key| db.attempts.delete(key))
        })
        .await
    }

    async fn record_dead_letter(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
    ) -> Result<(), StoreError> {
        let key = (consumer.clone(), id.clone());
        self.autocommit("clearing attempt counters", move |db| counters::reset(db, &key)).await
    }

    fn failures(&mut self) -> &mut dyn FailureSession {
        self
    }

    fn expires_at(&self) -> Option<std::time::Instant> {
        Some(self.expires_at.into_std())
    }

    fn discard(self) {}
}
