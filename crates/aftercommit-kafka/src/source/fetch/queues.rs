//! Moves records from the client to the delivery buffer, within one limit in bytes for all partitions.
//!
//! The client limits each partition's queue separately and does not tell its size. The queues are therefore emptied into a
//! read-ahead that is counted here, and partitions are paused while it is full.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::driver::budget::DEFAULT_MEMORY_BUDGET;
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message as _};

use super::observed::Observed;
use super::read_ahead::Limits;
use super::reader::Reader;
use crate::source::buffer::DeliveryBuffer;
use crate::source::partition::Usage;
use crate::source::settings::SourceSettings;
use crate::source::topics::{Partition, Topics};
use crate::source::unparker::Unparker;

/// How often queues are polled even without a notification.
const RESCAN_INTERVAL: Duration = Duration::from_millis(250);

/// How often the read-ahead is divided again, and paused partitions are considered for resuming.
const RESUME_INTERVAL: Duration = Duration::from_millis(20);

/// One client queue per partition.
pub(crate) struct Queues<C: ConsumerContext>(Mutex<Open<C>>);

struct Open<C: ConsumerContext> {
    queues: BTreeMap<Partition, Reader<C>>,
    /// The number of deliveries so far.
    turns: u64,
    limits: Limits,
    last_scan: Option<Instant>,
    last_resume: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct FillResult {
    pub(crate) errors: Vec<(Partition, KafkaError)>,
    /// When there is more to do, even without a notification.
    pub(crate) due: Option<Instant>,
}

impl FillResult {
    fn wake_at(&mut self, due: Instant) {
        self.due = Some(self.due.map_or(due, |known| known.min(due)));
    }
}

impl<C: ConsumerContext> Queues<C> {
    pub(crate) fn new(settings: &SourceSettings) -> Self {
        let limits = Limits::new(capacity(settings), settings.config.fetch_buffer, Vec::new());
        Self(Mutex::new(Open {
            queues: BTreeMap::new(),
            turns: 0,
            limits,
            last_scan: None,
            last_resume: None,
        }))
    }

    /// Splits a partition off the client's main queue. Must run before the client starts fetching.
    pub(crate) fn open(
        &self,
        client: &Arc<BaseConsumer<C>>,
        topics: &Topics,
        partition: Partition,
        unparker: &Unparker,
    ) {
        let queues = &mut self.0.lock().queues;
        // Dropping the old queue removes the partition's callback, so it must be dropped first.
        queues.remove(&partition);
        queues.insert(partition, Reader::open(client, topics, partition, unparker));
    }

    pub(crate) fn close(&self, partitions: &[Partition]) {
        self.0.lock().queues.retain(|partition, _| !partitions.contains(partition));
    }

    /// Breaks the reference cycle between the queues, the client and its context.
    pub(crate) fn clear(&self) {
        self.0.lock().queues.clear();
    }

    /// Adds a record that arrived on the main queue.
    pub(crate) fn push(&self, topics: &Topics, message: &BorrowedMessage<'_>) {
        let Some(partition) = topics.find(message.topic(), message.partition()) else { return };
        // One that follows a dropped record is fetched again.
        if let Some(reader) =
            self.0.lock().queues.get_mut(&partition).filter(|reader| reader.ahead.dropped().is_none())
        {
            reader.push(topics, message);
        }
    }

    /// Notes the client's position in an assignment that began at `start`. Returns it, or the offset of an earlier undelivered record or
    /// unrecorded loss. Returns `None` if the partition is no longer read.
    pub(crate) fn pass(&self, partition: Partition, start: Option<i64>, position: i64) -> Option<i64> {
        let mut open = self.0.lock();
        let reader = open.queues.get_mut(&partition)?;
        if reader.ahead.dropped().is_none() {
            reader.observed.gaps.pass(position);
        }
        reader.observed.gaps.began_at(start);
        let unread = reader.ahead.next_offset().unwrap_or(position);
        Some(position.min(unread).min(reader.observed.limit()))
    }

    /// Notes that the client found a position out of range. It does not report the partition.
    pub(crate) fn reset(&self) {
        self.observe(|_, observed, _| observed.gaps.reset());
    }

    /// Those of the partitions that are paused, for backpressure or at a corrupt batch.
    pub(crate) fn stopped(&self, partitions: &[Partition]) -> Vec<Partition> {
        let open = self.0.lock();
        let is_paused = |reader: &Reader<C>| reader.is_paused() || reader.observed.is_stopped();
        partitions
            .iter()
            .copied()
            .filter(|partition| open.queues.get(partition).is_some_and(is_paused))
            .collect()
    }

    /// Visits every partition, with the offset of its first record that was read and not delivered.
    pub(super) fn observe(&self, mut visit: impl FnMut(Partition, &mut Observed, Option<i64>)) {
        for (partition, reader) in &mut self.0.lock().queues {
            visit(*partition, &mut reader.observed, reader.ahead.next_offset());
        }
    }

    /// Reads what the client has fetched.
    pub(crate) fn drain(&self, client: &BaseConsumer<C>, topics: &Topics) -> FillResult {
        let mut found = FillResult::default();
        self.0.lock().drain(client, topics, &mut found);
        found
    }

    /// Fills the buffer, and resumes partitions for which there is room.
    pub(crate) fn fill(
        &self,
        client: &BaseConsumer<C>,
        buffer: &DeliveryBuffer,
        settings: &SourceSettings,
        found: &mut FillResult,
    ) {
        let mut open = self.0.lock();
        // Settlements may free slots during a pass. If the last pass finds none, the next settlement wakes this thread.
        while open.deliver(buffer, &settings.topics, found) {}
        buffer.free_settled();
        if is_time(&mut open.last_resume, RESUME_INTERVAL) {
            open.divide(client, settings, buffer);
        }
        if open.queues.values().any(Reader::is_paused) {
            found.wake_at(Instant::now() + RESUME_INTERVAL);
        }
    }
}

impl<C: ConsumerContext> Open<C> {
    fn drain(&mut self, client: &BaseConsumer<C>, topics: &Topics, found: &mut FillResult) {
        let limits = self.limits;
        if is_time(&mut self.last_scan, RESCAN_INTERVAL) {
            self.queues.values().for_each(Reader::notify);
        }
        let mut total: usize = self.queues.values().map(|reader| reader.ahead.bytes()).sum();
        for (partition, reader) in self.queues.iter_mut().filter(|(_, reader)| reader.has_more()) {
            let before = reader.ahead.bytes();
            let error = reader.drain(client, topics, limits, limits.total.saturating_sub(total));
            found.errors.extend(error.map(|error| (*partition, error)));
            total += reader.ahead.bytes() - before;
            if reader.has_more() {
                found.wake_at(Instant::now());
            }
        }
    }

    /// Gives each free slot to the partition with the fewest unsettled deliveries, and round-robin among equals. Plain
    /// round-robin would collect all slots in the slowest partition. Returns whether it delivered anything.
    fn deliver(&mut self, buffer: &DeliveryBuffer, topics: &Topics, found: &mut FillResult) -> bool {
        let (mut shares, before) = (buffer.shares(), self.turns);
        if shares.is_full() {
            return false;
        }
        let filled = self.queues.iter().filter(|(_, reader)| reader.ahead.bytes() > 0);
        let mut waiting: BinaryHeap<_> = filled
            .map(|(partition, reader)| Reverse((shares.of(*partition).slots, reader.last_turn, *partition)))
            .collect();
        while !shares.is_full()
            && let Some(Reverse((slots, _, partition))) = waiting.pop()
        {
            let may_deliver = shares.admits(partition) && buffer.may_read(partition);
            let Some(reader) = self.queues.get_mut(&partition).filter(|it| may_deliver && !it.is_at_limit())
            else {
                continue;
            };
            let Some(record) = reader.ahead.pop() else {
                if let Some(due) = reader.ahead.due() {
                    found.wake_at(due);
                }
                continue;
            };
            let message =
                record.content.into_message(topics.name(partition), partition.number, record.offset);
            shares.add(partition, Usage { slots: 1, bytes: message.size() });
            buffer.put(partition, record.offset, Arc::new(message));
            self.turns += 1;
            reader.last_turn = self.turns;
            waiting.push(Reverse((slots + 1, self.turns, partition)));
        }
        self.turns > before
    }

    /// Divides the read-ahead among the partitions that use it, and resumes those that are running out of records.
    fn divide(&mut self, client: &BaseConsumer<C>, settings: &SourceSettings, buffer: &DeliveryBuffer) {
        let (now, shares, topics) = (Instant::now(), buffer.shares(), &settings.topics);
        let in_use = self.queues.iter_mut().filter(|(_, reader)| reader.demand() > 0);
        let (mut blocked, mut others): (Vec<_>, Vec<_>) = in_use.partition(|(partition, reader)| {
            reader.ahead.due() > Some(now) || !buffer.may_read(**partition) || shares.is_blocked(**partition)
        });
        let total = capacity(settings).saturating_sub(shares.borrowed_bytes());
        // However many partitions cannot deliver now, half remains for the others.
        let blocked_share = total / 2 / blocked.len().max(1);
        let demands = blocked.iter().map(|(_, reader)| reader.ahead.bytes().min(blocked_share));
        let demands = demands.chain(others.iter().map(|(_, reader)| reader.demand()));
        let limits = Limits::new(total, settings.config.fetch_buffer, demands.collect());
        self.limits = limits;

        let reserved_by = |readers: &[(&Partition, &mut Reader<C>)]| -> usize {
            readers.iter().map(|(_, reader)| reader.reserved(limits)).sum()
        };
        let low = others.iter().filter(|(_, reader)| reader.needs_refill(limits));
        let needed: usize = low.map(|(_, reader)| reader.shortfall(limits)).sum();
        let has_to_shrink = needed > 0 || shares.borrowed_bytes() > 0;
        if has_to_shrink && reserved_by(&blocked) + reserved_by(&others) + needed > limits.total {
            for (_, reader) in &mut blocked {
                reader.truncate(client, topics, blocked_share.min(limits.share));
            }
            for (_, reader) in &mut others {
                reader.truncate(client, topics, limits.share.max(reader.ahead.next_bytes()));
            }
        }

        // All fit now, unless single records exceed the share. Those take turns.
        let mut reserved = reserved_by(&blocked) + reserved_by(&others);
        others.retain(|(_, reader)| reader.needs_refill(limits));
        others.sort_by_key(|(_, reader)| reader.last_turn);
        for (partition, reader) in others {
            if reserved >= limits.total {
                break;
            }
            match reader.resume(client, topics) {
                Ok(()) => reserved += reader.shortfall(limits),
                Err(error) => tracing::debug!(?partition, %error, "failed to resume a partition; retrying"),
            }
        }
    }
}

/// The read-ahead's half of the memory budget.
fn capacity(settings: &SourceSettings) -> usize {
    settings.memory_budget.unwrap_or(DEFAULT_MEMORY_BUDGET) / 2
}

/// Whether `interval` has elapsed since this last returned `true`.
fn is_time(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_time = last.is_none_or(|last| last.elapsed() >= interval);
    if is_time {
        *last = Some(Instant::now());
    }
    is_time
}
