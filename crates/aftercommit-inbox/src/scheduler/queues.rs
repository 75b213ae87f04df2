//! The queued deliveries. Partitions take turns, each in the order of arrival, and a key waits while a lane has it.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use aftercommit_core::Delivery;
use foldhash::{HashMap, HashMapExt as _};
use tokio::time::Instant;

use crate::failures::StoredRow;

type Key = Arc<[u8]>;

/// The distance between two rounds. Stored rows take the places in between.
const ROUND: u64 = 1024;

/// A duplicate's share of a round. It is not zero, so that a partition with only duplicates does not stop the others.
const DUPLICATE_TURN: u64 = ROUND / 32;

/// Deliveries are taken in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// A partition has one delivery in each round.
    round: u64,
    arrival: i64,
}

#[derive(Debug)]
struct Queued {
    rank: Rank,
    since: Instant,
    delivery: Delivery,
}

#[derive(Debug)]
enum Ready {
    /// Boxed, because the map moves its values at each insertion.
    Keyless(Box<Queued>),
    /// The first delivery of a key that no lane has.
    Key(Key),
}

#[derive(Debug, Default)]
pub(super) struct Queues {
    /// What any lane may take, by rank.
    ready: BTreeMap<Rank, Ready>,
    /// Each of these keys is either in `ready` or in `taken`.
    by_key: HashMap<Key, VecDeque<Queued>>,
    /// The keys of each lane's batch.
    taken: Vec<Vec<Key>>,
    /// The latest round from which a delivery was taken. A partition that was idle continues there.
    round: u64,
    /// The round of each partition's newest delivery.
    last_rounds: HashMap<Option<u64>, u64>,
    /// The arrival numbers used so far.
    arrivals: std::ops::Range<i64>,
    len: usize,
    keyless: usize,
}

impl Queues {
    pub(super) fn new(lanes: usize) -> Self {
        Self { taken: vec![Vec::new(); lanes], ..Self::default() }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Stored rows come from all partitions, so they get as many turns as those together.
    fn turns_per_round(&self, delivery: &Delivery) -> u64 {
        if StoredRow::of(delivery).is_none() {
            return 1;
        }
        let others =
            self.last_rounds.iter().filter(|(partition, _)| **partition != delivery.partition_hash());
        others.filter(|(_, last)| **last > self.round).count().max(1) as u64
    }

    pub(super) fn push_back(&mut self, delivery: Delivery, since: Instant) {
        let step = ROUND.div_ceil(self.turns_per_round(&delivery));
        let round = self.last_rounds.entry(delivery.partition_hash()).or_default();
        *round = self.round.max(*round) + step;
        let queued = Queued { rank: Rank { round: *round, arrival: self.arrivals.end }, since, delivery };
        self.arrivals.end += 1;
        self.push(queued, |queued, queue| {
            // A stored row is older than its key's deliveries from the broker, so it does not wait for their turns.
            let is_stored = |queued: &Queued| StoredRow::of(&queued.delivery).is_some();
            let is_overtaken =
                |other: &&Queued| is_stored(queued) && !is_stored(other) && queued.rank < other.rank;
            queue.len() - queue.iter().rev().take_while(is_overtaken).count()
        });
    }

    /// Queues deliveries again, ahead of all others.
    pub(super) fn push_front(&mut self, deliveries: VecDeque<Delivery>, now: Instant) {
        let since = deliveries.front().and_then(|_| self.oldest()).unwrap_or(now);
        for delivery in deliveries.into_iter().rev() {
            self.arrivals.start -= 1;
            let queued = Queued { rank: Rank { round: 0, arrival: self.arrivals.start }, since, delivery };
            self.push(queued, |_, _| 0);
        }
    }

    /// `place` returns the delivery's index in its key's queue.
    fn push(&mut self, queued: Queued, place: impl Fn(&Queued, &VecDeque<Queued>) -> usize) {
        self.len += 1;
        let Some(key) = key_of(&queued.delivery) else {
            self.keyless += 1;
            self.ready.insert(queued.rank, Ready::Keyless(Box::new(queued)));
            return;
        };
        let Some(queue) = self.by_key.get_mut(key) else { return self.insert(key.into(), [queued].into()) };
        let index = place(&queued, queue);
        if let Some(ready) = queue.get(index).and_then(|next| self.ready.remove(&next.rank)) {
            self.ready.insert(queued.rank, ready);
        }
        queue.insert(index, queued);
    }

    /// In no particular order.
    pub(super) fn deliveries(&self) -> impl Iterator<Item = &Delivery> {
        let keyless = self.ready.values().filter_map(|ready| match ready {
            Ready::Keyless(queued) => Some(&**queued),
            Ready::Key(_) => None,
        });
        self.by_key.values().flatten().chain(keyless).map(|queued| &queued.delivery)
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.by_key.keys().cloned().collect()
    }

    /// Removes the selected deliveries of a key that a lane has.
    pub(super) fn take_queued(&mut self, key: &[u8], select: impl Fn(&Delivery) -> bool) -> Vec<Delivery> {
        // After `take_all`, the lane no longer has the key.
        let is_taken = |queue: &&mut VecDeque<Queued>| {
            queue.front().is_some_and(|first| !self.ready.contains_key(&first.rank))
        };
        let Some(queue) = self.by_key.get_mut(key).filter(is_taken) else { return Vec::new() };
        let (selected, others): (VecDeque<_>, _) =
            queue.drain(..).partition(|queued| select(&queued.delivery));
        *queue = others;
        self.len -= selected.len();
        if !selected.is_empty() {
            self.reuse_turns(&selected);
        }
        selected.into_iter().map(|queued| queued.delivery).collect()
    }

    /// Gives the turns of removed deliveries to the later ones of their partitions.
    fn reuse_turns(&mut self, removed: &VecDeque<Queued>) {
        let mut turns = Vec::from_iter(
            removed.iter().map(|queued| (queued.delivery.partition_hash(), queued.rank.round)),
        );
        turns.sort_unstable();
        self.advance(|partition, round| {
            // Those in round 0 were queued again, and have had their turn.
            let [from, to] =
                [0, *round].map(|round| turns.partition_point(|turn| *turn <= (partition, round)));
            *round = round.saturating_sub((to - from) as u64 * ROUND);
        });
    }

    /// Returns most of a turn to a partition, for each time that it is listed.
    pub(super) fn refund_turns(&mut self, partitions: &[Option<u64>]) {
        if self.last_rounds.len() > 1 {
            let mut refunds = HashMap::<_, u64>::new();
            for partition in partitions {
                *refunds.entry(*partition).or_default() += ROUND - DUPLICATE_TURN;
            }
            self.advance(|partition, round| {
                *round = round.saturating_sub(refunds.get(&partition).copied().unwrap_or(0));
            });
        }
    }

    /// Changes the rounds of all deliveries. `advance` must keep the order within each partition.
    fn advance(&mut self, advance: impl Fn(Option<u64>, &mut u64)) {
        self.last_rounds.iter_mut().for_each(|(partition, round)| advance(*partition, round));
        for queued in self.by_key.values_mut().flatten() {
            advance(queued.delivery.partition_hash(), &mut queued.rank.round);
        }
        for (rank, mut ready) in std::mem::take(&mut self.ready) {
            let rank = match &mut ready {
                Ready::Keyless(queued) => {
                    advance(queued.delivery.partition_hash(), &mut queued.rank.round);
                    queued.rank
                }
                Ready::Key(key) => {
                    self.by_key.get(key).and_then(VecDeque::front).map_or(rank, |first| first.rank)
                }
            };
            self.ready.insert(rank, ready);
        }
    }

    fn insert(&mut self, key: Key, queue: VecDeque<Queued>) {
        if let Some(first) = queue.front() {
            self.ready.insert(first.rank, Ready::Key(Arc::clone(&key)));
            self.by_key.insert(key, queue);
        }
    }

    /// Removes the deliveries of a key that no lane has.
    pub(super) fn remove(&mut self, key: &[u8]) -> impl Iterator<Item = Delivery> + use<> {
        let queue = self.by_key.remove(key).unwrap_or_default();
        if let Some(first) = queue.front() {
            self.ready.remove(&first.rank);
        }
        self.len -= queue.len();
        queue.into_iter().map(|queued| queued.delivery)
    }

    /// Ends a lane's batch, so that any lane may take its keys apart from `kept`.
    pub(super) fn release(&mut self, lane: usize, kept: Option<&[u8]>) {
        let mut taken = std::mem::take(&mut self.taken[lane]);
        for key in taken.extract_if(.., |key| Some(&**key) != kept) {
            let Entry::Occupied(queue) = self.by_key.entry(key) else { continue };
            match queue.get().front() {
                Some(first) => drop(self.ready.insert(first.rank, Ready::Key(Arc::clone(queue.key())))),
                None => drop(queue.remove()),
            }
        }
        self.taken[lane] = taken;
    }

    /// The delivery that a lane with a batch may take next. A single lane keeps the source's order, so it passes none of its own keys.
    pub(super) fn first(&self) -> Option<&Delivery> {
        let first = self.first_ready()?;
        let is_earlier =
            |key| self.by_key.get(key).and_then(VecDeque::front).is_some_and(|it| it.rank < first.rank);
        (!matches!(&self.taken[..], [keys] if keys.iter().any(is_earlier))).then_some(&first.delivery)
    }

    fn first_ready(&self) -> Option<&Queued> {
        match self.ready.first_key_value()?.1 {
            Ready::Keyless(queued) => Some(queued),
            Ready::Key(key) => self.by_key.get(key)?.front(),
        }
    }

    /// When the first delivery that a lane may take arrived.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.first_ready().map(|queued| queued.since)
    }

    /// A batch with more keys than this would leave other lanes without work.
    fn keys_per_lane(&self) -> usize {
        self.by_key.len().div_ceil(self.taken.len())
    }

    /// Whether enough is ready for a batch of `max` deliveries.
    pub(super) fn has_full_batch(&self, max: usize) -> bool {
        let keys = self.ready.values().take(max).filter_map(|ready| match ready {
            Ready::Key(key) => self.by_key.get(key),
            Ready::Keyless(_) => None,
        });
        self.keyless + keys.take(self.keys_per_lane()).map(VecDeque::len).sum::<usize>() >= max
    }

    /// Takes a batch in the order of rank. It leaves the `idle` other lanes their share of the deliveries without a key: the
    /// database is then not the bottleneck, and a larger batch would only add latency.
    pub(super) fn take(&mut self, lane: usize, max: usize, idle: usize) -> Vec<Delivery> {
        let keys = self.keys_per_lane();
        let keyless_left = self.keyless - self.keyless.div_ceil(idle + 1);
        let mut batch = Vec::with_capacity(max.min(self.len));
        // The keys of this batch, by the rank of their next delivery.
        let mut own: BTreeMap<Rank, Key> = BTreeMap::new();
        while batch.len() < max {
            let next = self.ready.first_entry().filter(|next| {
                let is_in_share = match next.get() {
                    Ready::Keyless(_) => self.keyless > keyless_left,
                    Ready::Key(_) => self.taken[lane].len() < keys,
                };
                is_in_share && own.first_key_value().is_none_or(|(rank, _)| next.key() < rank)
            });
            let key = match next.map(|next| next.remove()) {
                Some(Ready::Keyless(queued)) => {
                    self.keyless -= 1;
                    batch.push(*queued);
                    continue;
                }
                Some(Ready::Key(key)) => {
                    self.taken[lane].push(Arc::clone(&key));
                    key
                }
                None => match own.pop_first() {
                    Some((_, key)) => key,
                    None => break,
                },
            };
            if let Some(queue) = self.by_key.get_mut(&key) {
                batch.extend(queue.pop_front());
                own.extend(queue.front().map(|next| (next.rank, key)));
            }
        }
        self.len -= batch.len();
        self.round = batch.iter().map(|queued| queued.rank.round).fold(self.round, u64::max);
        batch.into_iter().map(|queued| queued.delivery).collect()
    }

    /// Whether a new delivery would wait behind lost ones. Those of one connection are lost together, so the first decides.
    pub(super) fn has_lost_before(&self, new: &Delivery) -> bool {
        let of_key = key_of(new).and_then(|key| self.by_key.get(key)?.front());
        of_key.or_else(|| self.first_ready()).is_some_and(|queued| queued.delivery.is_lost())
    }

    /// Drops the lost deliveries, and returns their number.
    pub(super) fn drop_lost(&mut self) -> usize {
        for queue in self.by_key.values_mut() {
            queue.retain(|queued| !queued.delivery.is_lost());
        }
        for (rank, ready) in std::mem::take(&mut self.ready) {
            match ready {
                Ready::Keyless(queued) if queued.delivery.is_lost() => self.keyless -= 1,
                Ready::Keyless(_) => drop(self.ready.insert(rank, ready)),
                Ready::Key(key) => {
                    let queue = self.by_key.remove(&key).unwrap_or_default();
                    self.insert(key, queue);
                }
            }
        }
        // Otherwise a reassigned partition would wait for the rounds of its dropped deliveries.
        let keyless = self.ready.values().filter_map(|ready| match ready {
            Ready::Keyless(queued) => Some(&**queued),
            Ready::Key(_) => None,
        });
        self.last_rounds.clear();
        for queued in self.by_key.values().flatten().chain(keyless) {
            let round = self.last_rounds.entry(queued.delivery.partition_hash()).or_default();
            *round = queued.rank.round.max(*round);
        }
        let len = self.keyless + self.by_key.values().map(VecDeque::len).sum::<usize>();
        std::mem::replace(&mut self.len, len) - len
    }

    /// Removes everything, in the order of arrival.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Delivery> + use<> {
        let Self { ready, by_key, .. } = std::mem::replace(self, Self::new(self.taken.len()));
        let keyless = ready.into_values().filter_map(|ready| match ready {
            Ready::Keyless(queued) => Some(*queued),
            Ready::Key(_) => None,
        });
        let mut all: Vec<_> = by_key.into_values().flatten().chain(keyless).collect();
        all.sort_unstable_by_key(|queued| queued.rank.arrival);
        all.into_iter().map(|queued| queued.delivery)
    }
}

/// The key by which a delivery is ordered.
pub(crate) fn key_of(delivery: &Delivery) -> Option<&[u8]> {
    delivery.ordering_key().map(|key| &key[..])
}
