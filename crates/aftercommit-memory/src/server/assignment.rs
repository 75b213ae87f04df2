//! Assigns messages to partitions, and partitions to subscribers. A single active consumer is the owner of a queue's
//! only partition.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::Message;
use aftercommit_core::driver::dead_letter::ordering_key;

use crate::config::Distribution;
use crate::server::activity::{Activity, ClientId};
use crate::server::partition::{PartitionId, number_for};
use crate::server::queue::{Position, Queue};
use crate::server::state::State;
use crate::topology::is_dead_letters;

/// The subscriber that owns each partition number.
pub(crate) type Owners = BTreeMap<u16, u64>;

impl State {
    pub(crate) fn partition_count(&self, queue: &str) -> u16 {
        match self.distribution {
            Distribution::Partitioned(count) if !is_dead_letters(queue) => count.max(1),
            _ => 1,
        }
    }

    pub(crate) fn partition_for(&self, queue: &str, message: &Message, position: Position) -> PartitionId {
        if !self.distribution.is_partitioned() {
            return PartitionId::default();
        }
        let tier = self.queues.get(queue).and_then(Queue::tier_delay);
        // The replays of one ordering key may have different keys, and must stay in order.
        if tier == Some(Duration::ZERO) && ordering_key::recorded(&message.headers).is_some() {
            return PartitionId { tier, number: 0 };
        }
        let count = self.partition_count(queue);
        PartitionId {
            tier,
            number: number_for(message.key.as_deref().unwrap_or(&position.to_le_bytes()), count),
        }
    }

    /// Distributes each queue's partitions among its attached subscribers.
    pub(crate) fn rebalance(&mut self) {
        let competes = self.distribution == Distribution::Competing;
        let assigned = self.queues.iter().filter(|(_, queue)| queue.is_ordered || !competes);
        for name in Vec::from_iter(assigned.map(|(name, _)| name.clone())) {
            let Some(queue) = self.queues.get(&name) else { continue };
            let owners = balance(&queue.owners, &queue.members, self.partition_count(&name));
            if owners != queue.owners {
                self.assign(name, &owners);
            }
        }
    }

    fn assign(&mut self, name: String, owners: &Owners) {
        let Some(queue) = self.queues.get_mut(&name) else { return };
        for (partition, previous) in std::mem::replace(&mut queue.owners, owners.clone()) {
            if owners.get(&partition) != Some(&previous) {
                self.revoke(&name, partition, previous);
            }
        }
        let client = |number| self.subscribers.get(number).map(|subscriber| ClientId(subscriber.connection));
        let owners = owners.values().filter_map(client).collect();
        self.observer.notify(&Activity::Rebalanced { queue: name, owners });
    }

    /// Requeues the uncommitted messages that a subscriber received from a partition.
    fn revoke(&mut self, name: &str, partition: u16, number: u64) {
        let (Some(queue), Some(subscriber)) = (self.queues.get_mut(name), self.subscribers.get_mut(&number))
        else {
            return;
        };
        let mut positions = subscriber.revoke(|position| {
            queue.entries.get(&position).is_some_and(|entry| entry.partition.number == partition)
        });
        positions.extend(queue.take_staged(partition));
        positions.sort_unstable();
        let client = ClientId(subscriber.connection);
        self.return_all(client, name, positions, false);
    }
}

/// Gives each member an equal share, moving as few partitions as possible. Earlier members are preferred.
fn balance(current: &Owners, members: &[u64], count: u16) -> Owners {
    let mut owners = current.clone();
    owners.retain(|_, owner| members.contains(owner));
    loop {
        let load = |member: &u64| owners.values().filter(|owner| *owner == member).count();
        let Some(least) = members.iter().copied().min_by_key(load) else { return owners };
        let most = members.iter().copied().max_by_key(load).filter(|most| load(most) > load(&least) + 1);
        let unowned = (0..count).find(|partition| !owners.contains_key(partition));
        let excess = || (0..count).rfind(|partition| owners.get(partition) == most.as_ref());
        let Some(partition) = unowned.or_else(excess) else { return owners };
        owners.insert(partition, least);
    }
}
