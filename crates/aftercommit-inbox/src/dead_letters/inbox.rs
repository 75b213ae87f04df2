//! The inbox queries that a replay needs.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, StoreError};

use super::{DeadLetter, Objection, objection};
use crate::dead_letters::stored::retry_conflicts;
use crate::store::erased::AnyStore;
use crate::store::record::durable_records;

/// The inbox of one consumer.
#[derive(Clone)]
pub(super) struct Inbox {
    pub(super) store: Arc<dyn AnyStore>,
    pub(super) consumer: ConsumerName,
}

impl Inbox {
    /// Returns a result for each dead letter.
    pub(super) async fn objections(
        &self,
        dead_letters: &[&DeadLetter],
        retention: Duration,
    ) -> Result<Vec<Option<Objection>>, StoreError> {
        let Some(ids) = ids(dead_letters) else { return Ok(vec![None; dead_letters.len()]) };
        let found = retry_conflicts(|| async {
            let mut session = self.store.open().await?;
            durable_records(&mut *session, &self.consumer, &ids).await.inspect_err(|_| session.discard())
        });
        let records = found.await?;
        let by_id: HashMap<_, _> = records.iter().map(|record| (&record.id, record)).collect();
        let pruned = self.store.pruned_through(&self.consumer).await?;
        let objections = dead_letters.iter().map(|dead_letter| {
            let record = by_id.get(dead_letter.message_id.as_ref()?);
            let has_record = record.is_some_and(|record| record.matches(dead_letter.event_type.as_deref()));
            objection::of_inbox(dead_letter, has_record, retention, pruned)
        });
        Ok(objections.collect())
    }

    /// Deletes the attempts of both, so that a replayed message has all of its own, and the leases of the discarded ones.
    pub(super) async fn reset(
        &self,
        replayed: &[&DeadLetter],
        discarded: &[&DeadLetter],
    ) -> Result<(), StoreError> {
        let Self { store, consumer } = self;
        let Some(all) = ids(&[replayed, discarded].concat()) else { return Ok(()) };
        retry_conflicts(|| async { store.open().await?.forget_attempts_of(consumer, &all).await }).await?;
        let admin = store.failure_admin();
        let Some(ids) = ids(discarded) else { return Ok(()) };
        retry_conflicts(|| admin.forget_leases(consumer, &ids)).await
    }
}

/// The ids, if there are any, sorted and distinct as the store requires.
fn ids<'a>(dead_letters: &[&'a DeadLetter]) -> Option<Vec<&'a MessageId>> {
    let ids: BTreeSet<_> = dead_letters.iter().filter_map(|it| it.message_id.as_ref()).collect();
    (!ids.is_empty()).then(|| ids.into_iter().collect())
}
