//! A lane's steps with failures in the database.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{Delivery, FailureClass, Fault, Message, MessageId};
use tokio::time::Instant;

use crate::batch_members::ambiguity;
use crate::convert::{convert, restore_fields};
use crate::decide::{Reason, State};
use crate::failures::{
    Attempt, MissingRoute, Record, RouteWait, Scope, Storage, StoredRow, Transition, Trigger, stored_rows,
};
use crate::job::{Job, Recorded};
use crate::lane::Lane;
use crate::lane::identify::identify;
use crate::scheduler::holds::Until;
use crate::scheduler::{Scheduler, key_of};
use crate::settings::Settings;
use crate::settle::action::Action;
use crate::test_mode::Outcome;

/// How long a key leaves its lane while another instance has locked its rows. Finding that out takes a lock timeout.
const LOCKED_KEY_DELAY: Duration = Duration::from_secs(10);

impl Lane {
    /// Stores the broker's deliveries whose key is blocked, and returns the others.
    pub(super) async fn store_blocked(&mut self, mut deliveries: Vec<Delivery>) -> Vec<Delivery> {
        let storage = Arc::clone(&self.context.storage);
        if !storage.scope.blocks_keys {
            self.store_behind_provisional(&storage, &mut deliveries).await;
        } else if self.append_blocked(&storage, &mut deliveries).await.is_none() {
            // The shutdown releases them.
            self.context.dispatch.put_back(std::mem::take(&mut deliveries));
        }

        deliveries
    }

    /// Returns `None` on shutdown.
    async fn append_blocked(&mut self, storage: &Storage, deliveries: &mut Vec<Delivery>) -> Option<()> {
        let lost = deliveries.extract_if(.., |delivery| delivery.is_lost()).count();
        if lost > 0 {
            self.context.metrics.lost(lost);
            self.context.dispatch.update(Scheduler::drop_lost);
        }
        let new = Vec::from_iter(deliveries.iter().filter(|delivery| is_new(delivery)));
        for key in self.blocked_keys(storage, &new).await? {
            let has_key = |delivery: &Delivery| is_new(delivery) && key_of(delivery) == Some(&key);
            // One commit for all that are queued, or a busy key would fill the prefetch.
            let queued = self
                .context
                .dispatch
                .lock()
                .take_queued(&key, |delivery| is_new(delivery) && !delivery.is_lost());
            let all = deliveries.iter().filter(|delivery| has_key(delivery)).chain(&queued);
            let records = Vec::from_iter(
                all.map(|delivery| unhandled_record(&storage.scope, delivery, &self.context.settings)),
            );
            let is_stored = self
                .connection
                .call_unless(
                    |error| error.fault() == Fault::Conflict,
                    &(&storage.scope, &records),
                    |session, _, (scope, records)| {
                        Box::pin(async { session.failures().append(scope, records).await })
                    },
                )
                .await;
            // The store has skipped the duplicates.
            let is_stored = match is_stored {
                Some(Ok(true)) => self.make_records_durable().await.map(|()| Ok(true)),
                other => other,
            };
            if matches!(is_stored, Some(Ok(true))) {
                // Before the commit, another lane's query may have found the key's earlier rows gone and these not yet there.
                storage.blocked_keys.set(&key, true).await;
                self.context.metrics.deferred.increment(records.len() as u64);
                self.report_appended(&records).await;
                let stored = deliveries.extract_if(.., |delivery| has_key(delivery)).chain(queued);
                self.context.settler.submit(stored.map(|delivery| (delivery, Action::Stored)).collect());
            } else {
                self.context.dispatch.put_back(queued);
                if is_stored?.is_ok() {
                    storage.blocked_keys.set(&key, false).await;
                } else {
                    let held = deliveries.extract_if(.., |delivery| key_of(delivery) == Some(&key)).collect();
                    let until = Until::Due(Instant::now() + LOCKED_KEY_DELAY);
                    self.context.dispatch.lock().hold(self.index, Some(&key), until, held);
                }
            }
        }
        Some(())
    }

    /// For a test. The store has skipped the messages that have an inbox record.
    async fn report_appended(&mut self, records: &[Record]) {
        let Some(observe) = &self.context.settings.hooks.test else { return };
        for Record { message, message_id, event_type, .. } in records {
            let ids: Vec<&MessageId> = message_id.iter().collect();
            let found =
                self.connection.call(&ids, |session, consumer, ids| session.read_records(consumer, ids));
            let is_recorded =
                found.await.unwrap_or_default().iter().any(|record| record.matches(event_type.as_deref()));
            observe(message, if is_recorded { Outcome::Duplicate } else { Outcome::Waiting });
        }
    }

    async fn blocked_keys(&mut self, storage: &Storage, deliveries: &[&Delivery]) -> Option<Vec<Arc<[u8]>>> {
        if let Some(keys) = storage.blocked_keys.cached(deliveries).await {
            return Some(keys);
        }
        let arguments = (storage, Arc::clone(&self.context.dispatch), deliveries);
        self.connection
            .call(&arguments, |session, _, (storage, dispatch, deliveries)| {
                Box::pin(async {
                    storage.blocked_keys.query(session.failures(), &storage.scope, dispatch, deliveries).await
                })
            })
            .await
    }

    /// Whether all of a job's deliveries are rows that another instance has handled, or an operator discarded, since they were loaded.
    pub(super) async fn has_lost_rows(&mut self, job: &Job) -> bool {
        for delivery in &job.deliveries {
            let Some(row) = StoredRow::of(delivery) else { return false };
            let exists = self.connection.call_once(&row.id, |session, _, row| {
                Box::pin(async { session.failures().contains(*row).await })
            });
            if exists.await.unwrap_or(true) {
                return false;
            }
        }
        true
    }

    /// Commits the job's rows, if its next state is in the failure table. Returns `None` on shutdown.
    pub(super) async fn store_rows(&mut self, job: &Job, reason: &Reason, state: State) -> Option<()> {
        let Some(mut transition) = transition(reason, state) else { return Some(()) };
        let storage = &*self.context.storage;
        transition.trigger = trigger(storage, job, reason, &transition);
        let scope = &storage.scope;
        let is_set_aside =
            matches!(&transition.trigger, Some(Trigger::Route(route)) if route.wait == RouteWait::SetAside);
        for delivery in &job.deliveries {
            let ids = job.id_error.is_none().then(|| (job.id.clone(), job.generated_key.clone()));
            let mut record = record(scope, delivery, ids, job.message.event_type.clone());
            if is_set_aside {
                record.key_id = record.key_id.set_aside();
            }
            let arguments = (scope, record, StoredRow::of(delivery).map(|row| row.id), &transition);
            self.connection
                .call(&arguments, |session, _, (scope, record, row, transition)| {
                    Box::pin(async { session.failures().store(scope, record, *row, transition).await })
                })
                .await?;
            if let (Some(auto_replays), (_, record, Some(row), _)) = (&storage.auto_replays, &arguments) {
                auto_replays.record_stored(
                    *row,
                    record.key_id,
                    transition.state(),
                    transition.trigger.as_ref(),
                );
            }
        }
        let blocks_key = match (transition.delay, &transition.gap) {
            (None, _) if is_set_aside => false,
            (None, _) if transition.trigger == Some(Trigger::Traffic) => true,
            // The store records the next message of a new dead letter's key, and so has to see it.
            (None, _) => scope.dead_letters_block || stored_rows(&job.deliveries).next().is_none(),
            (Some(_), Some(_)) => {
                storage.schedule.gap_stored();
                false
            }
            (Some(delay), None) => {
                storage.schedule.poll_within(delay);
                true
            }
        };
        if let Some(key) = job.key.as_deref().filter(|_| blocks_key && scope.blocks_keys) {
            storage.blocked_keys.set(key, true).await;
            stored_rows(&job.deliveries).for_each(StoredRow::abandon_key);
            // Returns the key's other jobs of this batch to the scheduler, from where they are stored too.
            self.context.dispatch.lock().hold(self.index, Some(key), Until::Due(Instant::now()), Vec::new());
        }
        Some(())
    }
}

/// Whether a delivery is from the broker and can be stored behind a row of its key. As a waiting row, an ambiguous batch member would
/// be handled.
pub(super) fn is_new(delivery: &Delivery) -> bool {
    key_of(delivery).is_some() && StoredRow::of(delivery).is_none() && ambiguity(delivery).is_none()
}

/// What makes a job's row run again by itself.
fn trigger(storage: &Storage, job: &Job, reason: &Reason, transition: &Transition) -> Option<Trigger> {
    let is_dead = transition.delay.is_none();
    let failed = match reason {
        Reason::Attempt(failed, _, Recorded::No) | Reason::Uncounted(failed)
            if failed.is_unconfirmed_refusal =>
        {
            storage.auto_replays.as_ref()?;
            return Some(if is_dead { Trigger::Refusals } else { Trigger::Repair });
        }
        Reason::Attempt(failed, _, Recorded::No) => failed,
        _ => return None,
    };
    let route = |wait| {
        let Message { event_type, schema_version, .. } = &*job.message;
        MissingRoute::new(event_type.clone(), schema_version.clone(), wait)
    };
    if let Some(wait) = job.left.filter(|_| is_dead) {
        return Some(Trigger::Route(route(wait)));
    }
    storage.auto_replays.as_ref()?;
    if failed.is_provisional {
        // A delay that the failure has named is kept whole.
        let has_named_delay = failed.returned.as_ref().is_some_and(|it| it.retry_delay().is_some());
        return (is_dead || !has_named_delay).then_some(Trigger::Traffic);
    }
    let is_rejected = is_dead && failed.class == FailureClass::Poison;
    let route = is_rejected.then(|| route(RouteWait::Rejected))?;
    (!storage.other_routes.has(&route)).then_some(Trigger::Route(route))
}

fn transition(reason: &Reason, state: State) -> Option<Transition> {
    let delay = match state {
        State::Stored(delay) => Some(delay),
        State::DeadLetter { is_stored: true } => None,
        _ => return None,
    };
    let (attempt, error) = match reason {
        Reason::Attempt(failed, failures, _) => {
            (Some(Attempt::new(failed.class, &failed.error, *failures)), None)
        }
        Reason::Uncounted(failed) => (None, Some(readable(&failed.error, MAX_ERROR))),
        _ => (None, None),
    };
    let early = delay.and(reason.failed()).and_then(|failed| failed.early.as_ref());
    Some(Transition { delay, attempt, error, gap: early.map(|early| early.gap.clone()), trigger: None })
}

/// The record of a delivery that no handler has seen.
pub(crate) fn unhandled_record(scope: &Scope, delivery: &Delivery, settings: &Settings) -> Record {
    let mut converted = convert(delivery, settings, &scope.consumer);
    let ids = identify(delivery, &converted, settings).ok();
    restore_fields(&mut converted.message, settings, &scope.consumer);
    record(scope, delivery, ids, converted.message.event_type.clone())
}

/// `ids` is the result of [`identify`], and `event_type` the one that the handler sees.
fn record(
    scope: &Scope,
    delivery: &Delivery,
    ids: Option<(MessageId, Option<MessageId>)>,
    event_type: Option<String>,
) -> Record {
    let message = Arc::clone(&delivery.message);
    let record = match ids {
        Some((id, None)) => Record::with_type(scope, message, Some(id), event_type),
        // Different messages can share a generated key, so it must not decide which row they get.
        Some((_, counter_key)) => {
            Record { message_id: counter_key, ..Record::with_type(scope, message, None, event_type) }
        }
        None => Record::with_type(scope, message, None, event_type),
    };
    Record { partition: delivery.partition_hash().map_or(0, u64::cast_signed), ..record }
        .ordered_by(scope, delivery.ordering_key().cloned())
}
