//! The buffer's part in handing partitions over to another member.

use std::sync::Arc;

use super::{DeliveryBuffer, State};
use crate::source::partition::assignment::Assignment;
use crate::source::partition::{Item, PartitionState};
use crate::source::topics::Partition;

impl DeliveryBuffer {
    pub(crate) fn assignments(&self, partitions: &[Partition]) -> Vec<Arc<Assignment>> {
        let state = self.state.lock();
        let known = partitions.iter().filter_map(|partition| state.partitions.get(partition));
        known.map(|tracked| Arc::clone(&tracked.assignment)).collect()
    }

    /// Stops deliveries from these partitions and drops their buffered records. In-flight deliveries can still be
    /// settled. Returns the affected assignments.
    pub(crate) fn revoke(&self, partitions: &[Partition]) -> Vec<Arc<Assignment>> {
        let mut state = self.state.lock();
        let State { partitions: known, ready, held, .. } = &mut *state;
        let mut revoked = Vec::new();
        for partition in partitions {
            let Some(tracked) = known.get_mut(partition) else { continue };
            let belongs = |item: &&Item| Arc::ptr_eq(item.assignment(), &tracked.assignment);
            let first_undelivered = ready.iter().find(belongs).map(Item::offset);
            let given_back: Vec<_> = held.values().filter(belongs).map(Item::offset).collect();
            tracked.assignment.revoke();
            tracked.revoke(first_undelivered, &given_back);
            revoked.push(Arc::clone(&tracked.assignment));
        }
        state.discard(Assignment::is_revoked);
        drop(state);
        // The commit thread releases the unused reservation.
        self.unparkers.committer.unpark();
        revoked
    }

    /// Removes unsettled records from the reservation where none is in flight, because this process survived them.
    pub(crate) fn clear(&self, revoked: &[Arc<Assignment>]) {
        let mut state = self.state.lock();
        let known =
            |tracked: &&mut PartitionState| revoked.iter().any(|one| Arc::ptr_eq(one, &tracked.assignment));
        state.partitions.values_mut().filter(known).for_each(PartitionState::clear);
        drop(state);
        self.unparkers.committer.unpark();
    }

    /// Whether these assignments have no delivery in flight.
    pub(crate) fn is_idle(revoked: &[Arc<Assignment>]) -> bool {
        revoked.iter().all(|assignment| assignment.in_flight() == 0)
    }

    /// Whether every settled position of these assignments is committed.
    pub(crate) fn is_flushed(&self, revoked: &[Arc<Assignment>]) -> bool {
        let uncommitted = self.uncommitted();
        !revoked.iter().any(|assignment| uncommitted.iter().any(|(other, _)| Arc::ptr_eq(assignment, other)))
    }

    /// Whether the stored reservations of these assignments cover no more than was delivered.
    pub(crate) fn is_released(&self, revoked: &[Arc<Assignment>]) -> bool {
        let state = self.state.lock();
        let mut unreleased = state.partitions.values().filter(|tracked| tracked.needs_release());
        !unreleased
            .any(|tracked| revoked.iter().any(|assignment| Arc::ptr_eq(assignment, &tracked.assignment)))
    }

    /// Ends these assignments. Their in-flight deliveries are lost.
    pub(crate) fn end(&self, ended: &[Arc<Assignment>]) {
        let mut state = self.state.lock();
        for assignment in ended {
            assignment.end();
            let known = state.partitions.get(&assignment.partition());
            if known.is_some_and(|known| Arc::ptr_eq(&known.assignment, assignment)) {
                state.partitions.remove(&assignment.partition());
            }
        }
        state.discard(Assignment::is_ended);
    }
}
