//! Retries, discards and cancels outbox events.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::audit::Discarded;
use aftercommit_inbox::driver::dead_letters::retry_conflicts;
use aftercommit_outbox::admin::{Batch, OutboxEntry, OutboxFilter, Status};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::Admin;
use crate::recording::Recording;

/// Small enough to keep row locks short.
const BATCH: usize = 1000;

/// What to do with outbox events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum EventAction {
    /// See [`OutboxAdmin::retry`](aftercommit_outbox::OutboxAdmin::retry).
    Retry,
    /// See [`OutboxAdmin::discard`](aftercommit_outbox::OutboxAdmin::discard).
    Discard,
    /// See [`OutboxAdmin::discard_pending`](aftercommit_outbox::OutboxAdmin::discard_pending). It is never deserialized, so a form
    /// that offers the other actions does not accept it.
    #[serde(rename = "discard-pending", skip_deserializing)]
    DiscardPending,
    /// See [`OutboxAdmin::cancel_scheduled`](aftercommit_outbox::OutboxAdmin::cancel_scheduled). It is never deserialized either.
    #[serde(skip_deserializing)]
    Cancel,
}

/// Identifies the events that were counted. The outbox does not record when an event failed, so a position alone would also
/// include an earlier event that fails later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventSelection {
    /// Their number.
    pub count: u64,
    /// The last one's position.
    pub last: i64,
    /// A digest of their ids.
    pub digest: u64,
}

impl EventSelection {
    fn add(&mut self, entry: &OutboxEntry) {
        let hash = Sha256::new().chain_update(self.digest.to_be_bytes()).chain_update(&entry.id).finalize();
        let digest = u64::from_be_bytes(std::array::from_fn(|index| hash[index]));
        *self = Self { count: self.count + 1, last: entry.position, digest };
    }
}

impl Admin {
    /// Changes at most `batch.limit` events in several transactions, and passes each to `changed`. Returns `false` if it was stopped.
    ///
    /// # Errors
    /// [`StoreError`] if a statement fails. Calling it again continues.
    ///
    /// # Cancel safety
    /// Cancel safe: each event changes atomically.
    pub async fn change_events(
        &self,
        action: EventAction,
        mut batch: Batch,
        recording: &Recording,
        mut changed: impl FnMut(&OutboxEntry),
    ) -> Result<bool, StoreError> {
        let mut left = batch.limit;
        while left > 0 {
            if recording.stop().is_cancelled() {
                return Ok(false);
            }
            batch.limit = left.min(BATCH);
            let (entries, next) = self.change_recorded(action, &batch, recording).await?;
            entries.iter().for_each(&mut changed);
            recording.add_changed(entries.len() as u64);
            let Some(next) = next else { break };
            (batch.after, left) = (next, left.saturating_sub(entries.len()));
        }
        Ok(true)
    }

    /// Returns the changed events, and where to continue. A deletion reads its batch, records it, and deletes no other event.
    async fn change_recorded(
        &self,
        action: EventAction,
        batch: &Batch,
        recording: &Recording,
    ) -> Result<(Vec<OutboxEntry>, Option<i64>), StoreError> {
        let is_recorded = action != EventAction::Retry && !batch.dry_run && recording.id().is_some();
        let mut batch = Batch { dry_run: batch.dry_run || is_recorded, ..batch.clone() };
        let found = self.change_batch(action, &batch).await?;
        let next = next_position(&found, &batch);
        if !is_recorded || found.is_empty() {
            return Ok((found, next));
        }
        let numbers =
            recording.discards.add(found.iter().map(|it| Discarded::event(&it.id)).collect()).await?;
        // Neither suffices alone: SQLite reuses a deleted row's position, and an id that is not UTF-8 was decoded lossily.
        if !found.iter().any(|it| it.id.contains(char::REPLACEMENT_CHARACTER)) {
            batch.filter.ids = Some(found.iter().map(|it| it.id.clone()).collect());
        }
        (batch.filter.positions, batch.dry_run) = (Some(found.iter().map(|it| it.position).collect()), false);
        let deleted = retry_conflicts(|| self.change_batch(action, &batch)).await?;
        let positions = BTreeSet::from_iter(deleted.iter().map(|it| it.position));
        recording.discards.withdraw(&numbers, |index| !positions.contains(&found[index].position)).await;
        Ok((deleted, next))
    }

    async fn change_batch(&self, action: EventAction, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError> {
        match action {
            EventAction::Retry => self.outbox.retry(batch).await,
            EventAction::Discard => self.outbox.discard(batch).await,
            EventAction::DiscardPending => self.outbox.discard_pending(batch).await,
            EventAction::Cancel => self.outbox.cancel_scheduled(batch).await,
        }
    }

    /// Lists at most `limit` failed events, in insertion order.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn failed_events(
        &self,
        filter: &OutboxFilter,
        limit: usize,
    ) -> Result<Vec<OutboxEntry>, StoreError> {
        if limit == 0 {
            return Ok(Vec::new());
        }
        self.outbox.discard(&dry_run_of_failed(filter, limit)).await
    }

    /// Passes the failed events to `visit`, in insertion order.
    async fn scan_failed(
        &self,
        filter: &OutboxFilter,
        mut visit: impl FnMut(OutboxEntry) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let mut batch = dry_run_of_failed(filter, BATCH);
        loop {
            let entries = self.outbox.discard(&batch).await?;
            let next = next_position(&entries, &batch);
            let visited = entries.into_iter().try_for_each(&mut visit);
            match next {
                Some(next) if visited.is_continue() => batch.after = next,
                _ => return Ok(()),
            }
        }
    }

    /// Counts the failed events that match, for [`change_selected_events`](Self::change_selected_events).
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn select_events(&self, filter: &OutboxFilter) -> Result<EventSelection, StoreError> {
        let mut selection = EventSelection::default();
        let count = |entry: OutboxEntry| {
            selection.add(&entry);
            ControlFlow::Continue(())
        };
        self.scan_failed(filter, count).await?;
        Ok(selection)
    }

    /// Changes exactly the events that were counted, each by its id.
    ///
    /// # Errors
    /// [`Fault::Refused`], before any change, if other events now match in their place. [`StoreError`] if a statement fails.
    ///
    /// # Cancel safety
    /// Cancel safe: each event changes atomically.
    pub async fn change_selected_events(
        &self,
        action: EventAction,
        filter: &OutboxFilter,
        selection: EventSelection,
        recording: &Recording,
    ) -> Result<(), StoreError> {
        let (mut current, mut ids) = (EventSelection::default(), Vec::new());
        let collect = |entry: OutboxEntry| {
            if entry.position > selection.last {
                return ControlFlow::Break(());
            }
            current.add(&entry);
            ids.push(entry.id);
            ControlFlow::Continue(())
        };
        self.scan_failed(filter, collect).await?;
        if current != selection {
            let what = "nothing was changed, because the failed events are no longer those that were counted; select them again";
            return Err(StoreError::new(Fault::Refused, what));
        }
        for ids in ids.chunks(BATCH).take_while(|_| !recording.stop().is_cancelled()) {
            self.change_each(action, ids, recording).await?;
        }
        Ok(())
    }

    async fn change_each(
        &self,
        action: EventAction,
        ids: &[String],
        recording: &Recording,
    ) -> Result<(), StoreError> {
        let deleted = if action == EventAction::Retry { &[] } else { ids };
        let numbers = recording.discards.add(deleted.iter().map(|id| Discarded::event(id)).collect()).await?;
        let (mut kept, mut result) = (vec![true; ids.len()], Ok(()));
        for (id, is_kept) in ids.iter().zip(&mut kept) {
            if result.is_err() || recording.stop().is_cancelled() {
                break;
            }
            let mut batch = Batch::new(OutboxFilter::default(), 1);
            (batch.filter.id, batch.filter.status) = (Some(id.clone()), Some(Status::Failed));
            let changed = retry_conflicts(|| self.change_batch(action, &batch)).await;
            // After an error, the event may be gone.
            *is_kept = changed.as_ref().is_ok_and(Vec::is_empty);
            result = changed.map(|entries| recording.add_changed(entries.len() as u64));
        }
        recording.discards.withdraw(&numbers, |index| kept[index]).await;
        result
    }
}

/// Reads failed events. Unlike a list, a dry run can continue from a position.
fn dry_run_of_failed(filter: &OutboxFilter, limit: usize) -> Batch {
    let mut batch = Batch { filter: filter.clone(), after: 0, limit, dry_run: true };
    batch.filter.status = Some(Status::Failed);
    batch
}

/// Where the next batch begins, unless this one was the last.
fn next_position(entries: &[OutboxEntry], batch: &Batch) -> Option<i64> {
    entries.last().filter(|_| entries.len() == batch.limit).map(|last| last.position)
}
