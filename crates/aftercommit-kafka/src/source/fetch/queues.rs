//! Moves records from the client to the delivery buffer, within one limit in bytes for all partitions.
//!
//! The client limits each partition's queue separately and does not tell its size. The queues are therefore emptied into a
//! read-ahead that is counted here, and partitions are paused while it is full.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message as _};

use super::observed::Observed;
use super::read_ahead::Limits;
use super::reader::Reader;
use crate::source::buffer::DeliveryBuffer;
use crate::source::settings::SourceSettings;
use crate::source::topics::{Partition, Topics};
use crate::source::unparker::Unparker;

/// How often queues are polled even without a notification.
const RESCAN_INTERVAL: Duration = Duration::from_millis(250);

/// How often paused partitions are considered for resuming.
const RESUME_INTERVAL: Duration = Duration::from_millis(20);

/// One client queue per partition.
pub(crate) struct Queues<C: ConsumerContext>(Mutex<Open<C>>);

struct Open<C: ConsumerContext> {
    queues: BTreeMap<Partition, Reader<C>>,
    /// The partition delivered from last, for round-robin fairness when only one slot is free at a time.
    last: Option<Partition>,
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
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Open { queues: BTreeMap::new(), last: None, last_scan: None, last_resume: None }))
    }

    /// Splits a partition off the client's main queue. Must run before the client starts fetching.
    pub(crate) fn open(
        &self,
        client: &Arc<BaseConsumer<C>>,
        topics: &Topics,
        partition: Partition,
        unparker: &Unparker,
    ) {
        let queues = &mut self.lock().queues;
        // Dropping the old queue removes the partition's callback, so it must be dropped first.
        queues.remove(&partition);
        queues.insert(partition, Reader::open(client, topics, partition, unparker));
    }

    pub(crate) fn close(&self, partitions: &[Partition]) {
        self.lock().queues.retain(|partition, _| !partitions.contains(partition));
    }

    /// Breaks the reference cycle between the queues, the client and its context.
    pub(crate) fn clear(&self) {
        self.lock().queues.clear();
    }

    /// Adds a record that arrived on the main queue.
    pub(crate) fn push(&self, topics: &Topics, message: &BorrowedMessage<'_>) {
        let Some(partition) = topics.find(message.topic(), message.partition()) else { return };
        // One that follows a dropped record is fetched again.
        if let Some(reader) =
            self.lock().queues.get_mut(&partition).filter(|reader| reader.ahead.dropped().is_none())
        {
            reader.push(topics, message);
        }
    }

    /// Notes the client's position. Returns it, or the offset of an earlier record that was read and not delivered.
    pub(crate) fn pass(&self, partition: Partition, position: i64) -> i64 {
        let mut open = self.lock();
        let Some(reader) = open.queues.get_mut(&partition) else { return position };
        if reader.ahead.dropped().is_none() {
            reader.observed.gaps.pass(position);
        }
        reader.ahead.next_offset().map_or(position, |next| next.min(position))
    }

    /// Notes that the client found a position out of range. It does not report the partition.
    pub(crate) fn reset(&self) {
        self.observe(|_, observed, _| observed.gaps.reset());
    }

    /// Those of the partitions that are paused, for backpressure or at a corrupt batch.
    pub(crate) fn stopped(&self, partitions: &[Partition]) -> Vec<Partition> {
        let open = self.lock();
        let is_paused = |reader: &Reader<C>| reader.paused_at().is_some() || reader.observed.is_stopped();
        partitions
            .iter()
            .copied()
            .filter(|partition| open.queues.get(partition).is_some_and(is_paused))
            .collect()
    }

    /// Visits every partition, with the offset of its first record that was read and not delivered.
    pub(super) fn observe(&self, mut visit: impl FnMut(Partition, &mut Observed, Option<i64>)) {
        for (partition, reader) in &mut self.lock().queues {
            visit(*partition, &mut reader.observed, reader.ahead.next_offset());
        }
    }

    /// Reads what the client has fetched, fills the buffer, and resumes partitions for which there is room.
    pub(crate) fn fill(
        &self,
        client: &BaseConsumer<C>,
        buffer: &DeliveryBuffer,
        settings: &SourceSettings,
    ) -> FillResult {
        let (mut open, mut found) = (self.lock(), FillResult::default());
        let partitions = open.queues.keys().filter(|partition| partition.is_source()).count();
        let limits = Limits::new(settings.memory_budget, settings.config.fetch_buffer, partitions);
        open.drain(client, &settings.topics, limits, &mut found);
        open.deliver(buffer, &settings.topics, &mut found);
        if open.queues.values().any(|reader| reader.paused_at().is_some()) {
            if is_time(&mut open.last_resume, RESUME_INTERVAL) {
                open.resume(client, &settings.topics, limits, buffer);
            }
            found.wake_at(Instant::now() + RESUME_INTERVAL);
        }
        found
    }

    fn lock(&self) -> MutexGuard<'_, Open<C>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: ConsumerContext> Open<C> {
    fn drain(&mut self, client: &BaseConsumer<C>, topics: &Topics, limits: Limits, found: &mut FillResult) {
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

    /// Fills the buffer round-robin, one record per partition at a time.
    fn deliver(&mut self, buffer: &DeliveryBuffer, topics: &Topics, found: &mut FillResult) {
        let Self { queues, last, .. } = self;
        let mut free_slots = buffer.free_slots();
        let filled = queues.iter_mut().filter(|(_, reader)| reader.ahead.bytes() > 0);
        let (done, next): (Vec<_>, Vec<_>) = filled.partition(|(one, _)| Some(**one) <= *last);
        let mut running: Vec<_> = next.into_iter().chain(done).collect();
        while free_slots > 0 && !running.is_empty() {
            running.retain_mut(|(partition, reader)| {
                if free_slots == 0 || !buffer.has_room() || !buffer.may_read(**partition) {
                    return false;
                }
                let Some(record) = reader.ahead.pop() else {
                    if let Some(due) = reader.ahead.due() {
                        found.wake_at(due);
                    }
                    return false;
                };
                let message =
                    record.content.into_message(topics.name(**partition), partition.number, record.offset);
                buffer.put(**partition, record.offset, Arc::new(message));
                (free_slots, *last) = (free_slots - 1, Some(**partition));
                true
            });
            if free_slots == 0 {
                // Settlements may have freed slots. If not, the next one wakes this thread.
                free_slots = buffer.free_slots();
            }
        }
        buffer.free_settled();
    }

    /// Resumes partitions in the order in which they were paused, as far as their shares fit.
    fn resume(&mut self, client: &BaseConsumer<C>, topics: &Topics, limits: Limits, buffer: &DeliveryBuffer) {
        let now = Instant::now();
        let in_use = self
            .queues
            .iter_mut()
            .filter(|(_, reader)| reader.reserved(limits) > 0 || reader.paused_at().is_some());
        let (mut blocked, mut others): (Vec<_>, Vec<_>) = in_use
            .partition(|(partition, reader)| reader.ahead.due() > Some(now) || !buffer.may_read(**partition));
        if blocked.iter().map(|(_, reader)| reader.ahead.bytes()).sum::<usize>() > limits.blocked() {
            let each = limits.blocked() / blocked.len();
            blocked.iter_mut().for_each(|(_, reader)| reader.truncate(client, topics, each));
        }
        let mut reserved: usize =
            blocked.iter().chain(&others).map(|(_, reader)| reader.reserved(limits)).sum();
        others.retain(|(_, reader)| {
            reader.paused_at().is_some()
                && !reader.observed.is_stopped()
                && reader.ahead.bytes() <= limits.share / 2
        });
        others.sort_by_key(|(_, reader)| reader.paused_at());
        for (partition, reader) in others {
            reserved += limits.share - reader.ahead.bytes();
            if reserved > limits.total {
                break;
            }
            if let Err(error) = reader.resume(client, topics) {
                tracing::debug!(?partition, %error, "failed to resume a partition; retrying");
                reserved -= limits.share - reader.ahead.bytes();
            }
        }
    }
}

/// Whether `interval` has elapsed since this last returned `true`.
fn is_time(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_time = last.is_none_or(|last| last.elapsed() >= interval);
    if is_time {
        *last = Some(Instant::now());
    }
    is_time
}
