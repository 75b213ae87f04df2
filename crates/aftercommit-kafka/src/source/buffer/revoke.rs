//! Partitions on their way to somebody else.

use std::sync::Arc;

use super::{Shelf, State};
use crate::source::partition::assignment::Assigned;
use crate::source::partition::{Account, Item};
use crate::source::topics::Partition;

impl Shelf {
    /// The assignments of these partitions.
    pub(crate) fn assigned(&self, partitions: &[Partition]) -> Vec<Arc<Assigned>> {
        let state = self.lock();
        let known = partitions.iter().filter_map(|partition| state.partitions.get(partition));
        known.map(|account| Arc::clone(&account.assigned)).collect()
    }

    /// Partitions are being taken from us: nothing of them is handed out any more, and what lies here
    /// is dropped. What is out may still be settled. Answers the partitions that are known.
    pub(crate) fn leave(&self, partitions: &[Partition]) -> Vec<Arc<Assigned>> {
        let mut state = self.lock();
        let State { partitions: known, ready, held, .. } = &mut *state;
        let mut leaving = Vec::new();
        for partition in partitions {
            let Some(account) = known.get_mut(partition) else { continue };
            let is_of = |item: &&Item| Arc::ptr_eq(item.assigned(), &account.assigned);
            let unseen = ready.iter().find(is_of).map(Item::offset);
            let back: Vec<_> = held.values().filter(is_of).map(Item::offset).collect();
            account.assigned.leave();
            account.leave(unseen, &back);
            leaving.push(Arc::clone(&account.assigned));
        }
        state.forget(Assigned::is_leaving);
        drop(state);
        // What was reserved in advance is given back.
        self.news.ring();
        leaving
    }

    /// Clears messages of suspicion that came back to this process, which goes on.
    pub(crate) fn clear(&self, leaving: &[Arc<Assigned>]) {
        let mut state = self.lock();
        let known = |account: &&mut Account| leaving.iter().any(|one| Arc::ptr_eq(one, &account.assigned));
        state.partitions.values_mut().filter(known).for_each(Account::clear);
        drop(state);
        self.news.ring();
    }

    /// Whether nothing of these assignments is out.
    pub(crate) fn is_idle(leaving: &[Arc<Assigned>]) -> bool {
        leaving.iter().all(|assigned| assigned.out() == 0)
    }

    /// Whether all that is settled of these assignments is committed.
    pub(crate) fn is_flushed(&self, leaving: &[Arc<Assigned>]) -> bool {
        let news = self.news();
        !leaving.iter().any(|assigned| news.iter().any(|(other, _)| Arc::ptr_eq(assigned, other)))
    }

    /// Whether the next owner of these assignments would suspect no more than was handed out.
    pub(crate) fn is_tidy(&self, leaving: &[Arc<Assigned>]) -> bool {
        let state = self.lock();
        let mut loose = state.partitions.values().filter(|account| account.is_loose());
        !loose.any(|account| leaving.iter().any(|assigned| Arc::ptr_eq(assigned, &account.assigned)))
    }

    /// These assignments are over: what is still out is lost.
    pub(crate) fn end(&self, ended: &[Arc<Assigned>]) {
        let mut state = self.lock();
        for assigned in ended {
            assigned.end();
            let known = state.partitions.get(&assigned.partition());
            if known.is_some_and(|known| Arc::ptr_eq(&known.assigned, assigned)) {
                state.partitions.remove(&assigned.partition());
            }
        }
        state.forget(Assigned::is_ended);
    }
}
