//! Tracks the message ids that lanes are handling.

use std::collections::hash_map::Entry;

use aftercommit_core::{Delivery, MessageId};
use foldhash::HashMap;

use crate::job::PreparedBatch;

/// The ids in flight, each with the redeliveries that arrived meanwhile.
///
/// After a reconnect or an acknowledgement timeout, a broker may redeliver a message whose handler is still running.
/// The redelivery waits here, because in the database it would block a whole lane on the first delivery's claim.
#[derive(Debug, Default)]
pub(super) struct InFlight(HashMap<MessageId, Running>);

#[derive(Debug)]
struct Running {
    event_type: Option<String>,
    redeliveries: Vec<Delivery>,
}

impl InFlight {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Registers a batch's ids. Jobs whose id is already in flight are removed from the batch and held.
    ///
    /// One with another event type is no redelivery. It keeps its place in its key's order, and its claim decides what becomes of it.
    pub(super) fn enter(&mut self, batch: &mut PreparedBatch) {
        batch.ids.reserve_exact(batch.jobs.len());
        batch.jobs.retain_mut(|job| match self.0.entry(job.id.clone()) {
            Entry::Vacant(vacant) => {
                vacant
                    .insert(Running { event_type: job.message.event_type.clone(), redeliveries: Vec::new() });
                batch.ids.push(job.id.clone());
                true
            }
            Entry::Occupied(occupied) if occupied.get().event_type != job.message.event_type => true,
            Entry::Occupied(occupied) => {
                let waiting = &mut occupied.into_mut().redeliveries;
                // Each reconnect adds a redelivery and loses the earlier ones.
                batch.lost += waiting.extract_if(.., |delivery| delivery.is_lost()).count();
                waiting.append(&mut job.deliveries);
                false
            }
        });
    }

    /// Unregisters the ids, and returns the redeliveries held for them.
    pub(super) fn leave(&mut self, ids: &[MessageId]) -> Vec<Delivery> {
        ids.iter().filter_map(|id| self.0.remove(id)).flat_map(|running| running.redeliveries).collect()
    }

    /// Removes all held redeliveries, in the order of arrival.
    pub(super) fn take_waiting(&mut self) -> Vec<Delivery> {
        let mut waiting: Vec<Delivery> =
            self.0.values_mut().flat_map(|running| std::mem::take(&mut running.redeliveries)).collect();
        waiting.sort_unstable_by_key(Delivery::id);
        waiting
    }
}
