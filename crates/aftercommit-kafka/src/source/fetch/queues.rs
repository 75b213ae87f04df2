use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use aftercommit_core::Message;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message as _};

use super::observed::Observed;
use crate::message::incoming;
use crate::source::buffer::DeliveryBuffer;
use crate::source::topics::{Partition, Topics};
use crate::source::unparker::Unparker;

/// How often queues are polled even without a notification.
const RESCAN_INTERVAL: Duration = Duration::from_millis(250);

/// One client queue per partition. Backpressure leaves records in the queue, which keeps the client polling and, unlike
/// pausing, keeps what was fetched.
pub(crate) struct Queues<C: ConsumerContext>(Mutex<Open<C>>);

struct Open<C: ConsumerContext> {
    queues: BTreeMap<Partition, Reader<C>>,
    /// The partition read last, for round-robin fairness when only one slot is free at a time.
    last: Option<Partition>,
    last_scan: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct FillResult {
    pub(crate) errors: Vec<(Partition, KafkaError)>,
    /// When the next delayed record is due.
    pub(crate) due: Option<Instant>,
}

struct Reader<C: ConsumerContext> {
    /// `None` if the partition's records arrive on the client's main queue.
    queue: Option<PartitionQueue<C>>,
    /// The queue may be non-empty. Avoids polling retry tier partitions, which are the majority and usually empty.
    notified: Arc<AtomicBool>,
    /// Records read before they were due. A tier has one delay, so no later record is due sooner: reading stops at the
    /// first, which uses no prefetch slot.
    early: VecDeque<Early>,
    observed: Observed,
}

struct Early {
    offset: i64,
    message: Arc<Message>,
    /// `None` if due immediately.
    due: Option<Instant>,
}

/// The result of reading from a partition.
enum Next {
    Message(i64, Arc<Message>),
    Early(Instant),
    Error(KafkaError),
    Nothing,
}

impl<C: ConsumerContext> Reader<C> {
    fn next(&mut self, partition: Partition, topics: &Topics) -> Next {
        // Cleared before the poll, so that a record that arrives after it sets the flag again.
        if self.early.is_empty() && !self.observed.is_stopped() && self.notified.swap(false, Ordering::AcqRel)
        {
            let found = self.queue.as_ref().and_then(|queue| queue.poll(Duration::ZERO));
            self.notified.fetch_or(found.is_some(), Ordering::AcqRel);
            match found {
                Some(Ok(message)) => {
                    self.observed.read(message.offset());
                    self.early.push_back(Early::new(&message, partition, topics));
                }
                Some(Err(error)) => {
                    self.observed.failed(&error);
                    return Next::Error(error);
                }
                None => {}
            }
        }
        let due = self.early.front().and_then(|early| early.due);
        if let Some(due) = due.filter(|due| *due > Instant::now()) {
            return Next::Early(due);
        }
        self.early.pop_front().map_or(Next::Nothing, |early| Next::Message(early.offset, early.message))
    }
}

impl Early {
    fn new(message: &BorrowedMessage<'_>, partition: Partition, topics: &Topics) -> Self {
        let wait = topics.wait(partition, message.timestamp().to_millis());
        let due = (!wait.is_zero()).then(|| Instant::now() + wait);
        Self { offset: message.offset(), message: Arc::new(incoming(message)), due }
    }
}

impl<C: ConsumerContext> Queues<C> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Open { queues: BTreeMap::new(), last: None, last_scan: None }))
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
        let mut queue = client.split_partition_queue(topics.name(partition), partition.number);
        let notified = Arc::new(AtomicBool::new(true));
        if let Some(queue) = &mut queue {
            let (notified, unparker) = (Arc::clone(&notified), unparker.clone());
            queue.set_nonempty_callback(move || {
                notified.store(true, Ordering::Release);
                unparker.unpark();
            });
        }
        queues.insert(
            partition,
            Reader { queue, notified, early: VecDeque::new(), observed: Observed::default() },
        );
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
        if let Some(reader) = self.lock().queues.get_mut(&partition) {
            reader.observed.read(message.offset());
            reader.early.push_back(Early::new(message, partition, topics));
        }
    }

    /// Notes the client's position. Returns it, or the offset of an earlier message that was read and is not due.
    pub(crate) fn pass(&self, partition: Partition, position: i64) -> i64 {
        let mut open = self.lock();
        let Some(reader) = open.queues.get_mut(&partition) else { return position };
        reader.observed.gaps.pass(position);
        reader.early.front().map_or(position, |early| early.offset.min(position))
    }

    /// Notes that the client found a position out of range. It does not report the partition.
    pub(crate) fn reset(&self) {
        self.observe(|_, observed, _| observed.gaps.reset());
    }

    /// Those of the partitions that are paused at a corrupt batch.
    pub(crate) fn stopped(&self, partitions: &[Partition]) -> Vec<Partition> {
        let open = self.lock();
        let is_stopped =
            |partition: &_| open.queues.get(partition).is_some_and(|reader| reader.observed.is_stopped());
        partitions.iter().copied().filter(is_stopped).collect()
    }

    /// Visits every partition, with the offset of its first message that was read and is not due.
    pub(super) fn observe(&self, mut visit: impl FnMut(Partition, &mut Observed, Option<i64>)) {
        for (partition, reader) in &mut self.lock().queues {
            visit(*partition, &mut reader.observed, reader.early.front().map(|early| early.offset));
        }
    }

    /// Fills the buffer round-robin, one record per partition at a time.
    pub(crate) fn fill(&self, buffer: &DeliveryBuffer, topics: &Topics) -> FillResult {
        let mut open = self.lock();
        let Open { queues, last, last_scan } = &mut *open;
        if last_scan.is_none_or(|last_scan| last_scan.elapsed() > RESCAN_INTERVAL) {
            *last_scan = Some(Instant::now());
            queues.values().for_each(|reader| reader.notified.store(true, Ordering::Release));
        }
        let mut found = FillResult::default();
        let mut free_slots = buffer.free_slots();
        let (done, next): (Vec<_>, Vec<_>) = queues.iter_mut().partition(|(one, _)| Some(**one) <= *last);
        let mut running: Vec<_> = next.into_iter().chain(done).collect();
        while free_slots > 0 && !running.is_empty() {
            running.retain_mut(|(partition, reader)| {
                if free_slots == 0 || !buffer.may_read(**partition) {
                    return false;
                }
                match reader.next(**partition, topics) {
                    Next::Message(offset, message) => {
                        buffer.put(**partition, offset, message);
                        (free_slots, *last) = (free_slots - 1, Some(**partition));
                        return true;
                    }
                    Next::Error(error) => {
                        found.errors.push((**partition, error));
                        return true;
                    }
                    Next::Early(due) => found.due = Some(found.due.map_or(due, |known| known.min(due))),
                    Next::Nothing => {}
                }
                false
            });
            if free_slots == 0 {
                // Settlements may have freed slots. If not, the next one wakes this thread.
                free_slots = buffer.free_slots();
            }
        }
        buffer.free_settled();
        found
    }

    fn lock(&self) -> MutexGuard<'_, Open<C>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
