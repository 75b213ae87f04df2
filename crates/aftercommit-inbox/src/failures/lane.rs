//! A lane's steps with failures in the database.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Delivery, MessageId};
use tokio::time::Instant;

use super::{Gap, Record, Scope, State, Storage, StoredRow, Transition, stored_rows};
use crate::batch_members::ambiguity;
use crate::consumer::settings::Settings;
use crate::convert::convert;
use crate::dispatch::blocked::Until;
use crate::dispatch::key_of;
use crate::lane::Lane;
use crate::lane::identify::identify;
use crate::lane::job::Job;
use crate::settle::Action;
use crate::store::{InboxStore, failures_of};

impl<S: InboxStore> Lane<S> {
    pub(crate) fn storage_of(&self, job: &Job) -> Option<Arc<Storage>> {
        self.storage.clone().filter(|storage| storage.stores(&job.deliveries))
    }

    /// Stores the broker's deliveries whose key is blocked, and returns the others.
    pub(crate) async fn store_blocked(&mut self, mut deliveries: Vec<Delivery>) -> Vec<Delivery> {
        let Some(storage) = self.storage.clone().filter(|storage| storage.may_block_keys()) else {
            return deliveries;
        };
        if self.append_blocked(&storage, &mut deliveries).await.is_none() {
            // The shutdown releases them.
            self.dispatch.put_back(std::mem::take(&mut deliveries));
        }
        self.return_session(true);
        deliveries
    }

    /// Returns `None` on shutdown.
    async fn append_blocked(&mut self, storage: &Storage, deliveries: &mut Vec<Delivery>) -> Option<()> {
        let lost = deliveries.extract_if(.., |delivery| delivery.is_lost()).count();
        if lost > 0 {
            self.metrics.lost(lost + self.dispatch.drop_lost());
        }
        // As a waiting row, an ambiguous batch member would be handled.
        let is_new = |delivery: &Delivery| {
            key_of(delivery).is_some() && StoredRow::of(delivery).is_none() && ambiguity(delivery).is_none()
        };
        let new = Vec::from_iter(deliveries.iter().filter(|delivery| is_new(delivery)));
        for key in self.blocked_keys(storage, &new).await? {
            let has_key = |delivery: &Delivery| is_new(delivery) && key_of(delivery) == Some(&key);
            // One commit for all that are queued, or a busy key would fill the prefetch.
            let queued = self.dispatch.take_queued(&key, |delivery| is_new(delivery) && !delivery.is_lost());
            let all = deliveries.iter().filter(|delivery| has_key(delivery)).chain(&queued);
            let records = Vec::from_iter(
                all.map(|delivery| unhandled_record(&storage.scope, delivery, &self.settings)),
            );
            let is_stored = self
                .call_with_retry(&(&storage.scope, &records), |session, _, (scope, records)| {
                    Box::pin(async { failures_of(session)?.append(scope, records).await })
                })
                .await;
            if is_stored == Some(true) {
                self.metrics.deferred(records.len());
                let stored = deliveries.extract_if(.., |delivery| has_key(delivery)).chain(queued);
                self.settler.submit(stored.map(|delivery| (delivery, Action::Stored)).collect());
            } else {
                self.dispatch.put_back(queued);
                storage.blocked_keys.set(&key, is_stored?).await;
            }
        }
        Some(())
    }

    async fn blocked_keys(&mut self, storage: &Storage, deliveries: &[&Delivery]) -> Option<Vec<Arc<[u8]>>> {
        if let Some(keys) = storage.blocked_keys.cached(deliveries).await {
            return Some(keys);
        }
        let arguments = (storage, Arc::clone(&self.dispatch), deliveries);
        self.call_with_retry(&arguments, |session, _, (storage, dispatch, deliveries)| {
            Box::pin(async {
                storage.blocked_keys.query(failures_of(session)?, &storage.scope, dispatch, deliveries).await
            })
        })
        .await
    }

    /// Stores an early event without spending an attempt. Returns the job instead if it has already waited for this gap.
    pub(crate) async fn store_early(
        &mut self,
        storage: &Storage,
        job: Job,
        gap: Gap,
        timeout: Duration,
    ) -> Option<Job> {
        if stored_rows(&job.deliveries).any(|row| row.expired_gap == Some(gap.last_applied)) {
            return Some(job);
        }
        let transition = Transition { delay: Some(timeout), attempt: None, gap: Some(gap), error: None };
        self.store_job(storage, job, &transition, |lane| lane.metrics.deferred(1)).await;
        None
    }

    /// Stores the job's message, calls `on_stored`, and acknowledges its deliveries.
    pub(crate) async fn store_job(
        &mut self,
        storage: &Storage,
        mut job: Job,
        transition: &Transition,
        on_stored: impl FnOnce(&Self),
    ) {
        // They are redelivered, perhaps to another instance.
        self.metrics.lost(job.deliveries.extract_if(.., |delivery| delivery.is_lost()).count());
        if job.deliveries.is_empty() {
            return;
        }
        if self.write_rows(&storage.scope, &job, transition).await.is_none() {
            return self.release_at_shutdown(job);
        }
        let blocks_key = match transition.state() {
            State::Dead => storage.scope.dead_letters_block,
            State::Early => false,
            State::Waiting | State::Retrying => storage.scope.blocks_keys,
        };
        if let Some(key) = job.key.as_deref().filter(|_| blocks_key) {
            storage.blocked_keys.set(key, true).await;
            stored_rows(&job.deliveries).for_each(StoredRow::abandon_key);
            // Returns the key's other jobs of this batch to the dispatch, from where they are stored too.
            self.blocked.block(key, Until::Due(Instant::now()), Vec::new(), &self.metrics);
        }
        match (&transition.gap, transition.delay) {
            (Some(_), _) => storage.schedule.gap_stored(),
            (None, Some(delay)) => storage.schedule.poll_within(delay),
            (None, None) => {}
        }
        on_stored(self);
        self.settler.submit(job.deliveries.into_iter().map(|delivery| (delivery, Action::Stored)).collect());
    }

    /// Returns `None` on shutdown.
    async fn write_rows(&mut self, scope: &Scope, job: &Job, transition: &Transition) -> Option<()> {
        for delivery in &job.deliveries {
            let ids = job.id_error.is_none().then(|| (job.id.clone(), job.generated_key.clone()));
            let record =
                Record { event_type: job.message.event_type.clone(), ..record(scope, delivery, ids) };
            let arguments = (scope, record, StoredRow::of(delivery).map(|row| row.id), transition);
            self.call_with_retry(&arguments, |session, _, (scope, record, row, transition)| {
                Box::pin(async { failures_of(session)?.store(scope, record, *row, transition).await })
            })
            .await?;
        }
        Some(())
    }
}

/// The record of a delivery that no handler has seen.
pub(super) fn unhandled_record(scope: &Scope, delivery: &Delivery, settings: &Settings) -> Record {
    let converted = convert(delivery, settings, &scope.consumer);
    let record = record(scope, delivery, identify(delivery, &converted, settings).ok());
    Record { event_type: converted.message.event_type.clone(), ..record }
}

/// `ids` is the result of [`identify`].
fn record(scope: &Scope, delivery: &Delivery, ids: Option<(MessageId, Option<MessageId>)>) -> Record {
    let message = Arc::clone(&delivery.message);
    let record = match ids {
        Some((id, None)) => Record::new(scope, message, Some(id)),
        // Different messages can share a generated key, so it must not decide which row they get.
        Some((_, counter_key)) => Record { message_id: counter_key, ..Record::new(scope, message, None) },
        None => Record::new(scope, message, None),
    };
    Record { partition: delivery.partition_hash().map_or(0, u64::cast_signed), ..record }
        .ordered_by(scope, delivery.ordering_key().cloned())
}
