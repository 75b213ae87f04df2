//! Reads one partition from the client, and pauses and resumes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rdkafka::Offset;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{BorrowedMessage, Message as _};

use super::corrupt::SEEK_TIMEOUT;
use super::observed::Observed;
use super::read_ahead::{Limits, ReadAhead, Record};
use crate::message::Packed;
use crate::source::topics::{Partition, Topics};
use crate::source::unparker::Unparker;

/// Records read at a time, so that other partitions and deliveries do not wait for long.
const QUANTUM: usize = 256;

/// For this long, a resumed partition is expected to reach its target.
const RESERVATION: Duration = Duration::from_millis(200);

pub(super) struct Reader<C: ConsumerContext> {
    partition: Partition,
    /// `None` if the partition's records arrive on the client's main queue.
    queue: Option<PartitionQueue<C>>,
    /// The queue may be non-empty. Avoids polling retry tier partitions, which are the majority and usually empty.
    notified: Arc<AtomicBool>,
    flow: Flow,
    /// The number of its last delivery among those of all partitions.
    pub(super) last_turn: u64,
    pub(super) ahead: ReadAhead,
    pub(super) observed: Observed,
}

#[derive(Clone, Copy)]
enum Flow {
    Started,
    Paused,
    Resumed(Instant),
}

impl<C: ConsumerContext> Reader<C> {
    /// Splits a partition off the client's main queue.
    pub(super) fn open(
        client: &Arc<BaseConsumer<C>>,
        topics: &Topics,
        partition: Partition,
        unparker: &Unparker,
    ) -> Self {
        let mut queue = client.split_partition_queue(topics.name(partition), partition.number);
        let notified = Arc::new(AtomicBool::new(true));
        if let Some(queue) = &mut queue {
            let (notified, unparker) = (Arc::clone(&notified), unparker.clone());
            queue.set_nonempty_callback(move || {
                notified.store(true, Ordering::Release);
                unparker.unpark();
            });
        }
        let (ahead, observed) = (ReadAhead::default(), Observed::default());
        Self { partition, queue, notified, flow: Flow::Started, last_turn: 0, ahead, observed }
    }

    pub(super) fn notify(&self) {
        self.notified.store(true, Ordering::Release);
    }

    /// Whether [`drain`](Self::drain) may find something.
    pub(super) fn has_more(&self) -> bool {
        self.notified.load(Ordering::Acquire) && !self.is_paused() && !self.observed.is_stopped()
    }

    pub(super) const fn is_paused(&self) -> bool {
        matches!(self.flow, Flow::Paused)
    }

    /// Whether its next record follows a possible loss that is not recorded yet.
    pub(super) fn is_at_limit(&self) -> bool {
        self.ahead.next_offset() >= Some(self.observed.limit())
    }

    fn is_refilling(&self) -> bool {
        matches!(self.flow, Flow::Resumed(at) if at.elapsed() < RESERVATION)
    }

    /// The bytes that it would hold without a limit.
    pub(super) fn demand(&self) -> usize {
        if self.is_paused() || self.is_refilling() { usize::MAX } else { self.ahead.bytes() }
    }

    /// The bytes that it is expected to read when it is resumed.
    pub(super) fn shortfall(&self, limits: Limits) -> usize {
        limits.target.max(self.ahead.next_bytes()).saturating_sub(self.ahead.bytes())
    }

    /// The bytes that it holds, or is about to.
    pub(super) fn reserved(&self, limits: Limits) -> usize {
        self.ahead.bytes() + if self.is_refilling() { self.shortfall(limits) } else { 0 }
    }

    /// Whether it is paused and about to run out of records.
    pub(super) fn needs_refill(&self, limits: Limits) -> bool {
        self.is_paused() && !self.observed.is_stopped() && self.ahead.bytes() <= limits.target / 2
    }

    pub(super) fn push(&mut self, topics: &Topics, message: &BorrowedMessage<'_>) {
        self.observed.read(message.offset());
        self.ahead.push(record(message, self.partition, topics));
    }

    /// Moves records from the client's queue to the read-ahead, and pauses the partition at its target or once `room` is
    /// used up. Returns the error that ended the reading, if any.
    pub(super) fn drain(
        &mut self,
        client: &BaseConsumer<C>,
        topics: &Topics,
        limits: Limits,
        room: usize,
    ) -> Option<KafkaError> {
        let limit = self.ahead.bytes() + room;
        for _ in 0..QUANTUM {
            // Cleared before the poll, so that a record that arrives after it sets the flag again.
            self.notified.swap(false, Ordering::AcqRel);
            let Some(polled) = self.queue.as_ref().and_then(|queue| queue.poll(Duration::ZERO)) else {
                break;
            };
            self.notify();
            let record = match polled.map(|message| record(&message, self.partition, topics)) {
                Ok(record) => record,
                Err(error) => {
                    self.observed.failed(&error);
                    return Some(error);
                }
            };
            let before = self.ahead.bytes();
            self.observed.read(record.offset);
            self.ahead.push(record);
            if before >= limit {
                self.truncate(client, topics, before);
                return None;
            }
            if self.ahead.bytes() > limits.share {
                break;
            }
        }
        // What is already fetched is read first if it is not too much, because a pause discards it.
        if self.ahead.bytes() > if self.has_more() { limits.target * 2 } else { limits.target } {
            self.pause(client, topics);
        }
        None
    }

    /// Keeps at most `bytes`, and pauses the partition if that drops a record.
    pub(super) fn truncate(&mut self, client: &BaseConsumer<C>, topics: &Topics, bytes: usize) {
        self.ahead.truncate(bytes);
        if let Some(offset) = self.ahead.dropped() {
            self.observed.gaps.rewind(offset);
            self.pause(client, topics);
        }
    }

    fn pause(&mut self, client: &BaseConsumer<C>, topics: &Topics) {
        if self.is_paused() {
            return;
        }
        self.flow = Flow::Paused;
        // Its queue is not read either way, so the client then stops at its own limit.
        if let Err(error) = client.pause(&topics.list(&[self.partition])) {
            tracing::debug!(partition = ?self.partition, %error, "failed to pause a partition");
        }
    }

    /// Continues after the last record that was kept. The partition stays paused on an error.
    pub(super) fn resume(&mut self, client: &BaseConsumer<C>, topics: &Topics) -> KafkaResult<()> {
        // Only if needed: a seek forgets the leader epoch, by which the client detects a truncated log.
        if let Some(offset) = self.ahead.dropped() {
            client.seek(
                topics.name(self.partition),
                self.partition.number,
                Offset::Offset(offset),
                SEEK_TIMEOUT,
            )?;
        }
        client.resume(&topics.list(&[self.partition]))?;
        self.ahead.rewound();
        self.flow = Flow::Resumed(Instant::now());
        self.notify();
        Ok(())
    }
}

fn record(message: &BorrowedMessage<'_>, partition: Partition, topics: &Topics) -> Record {
    let wait = topics.wait(partition, message.timestamp().to_millis());
    Record::new(message.offset(), Packed::new(message), (!wait.is_zero()).then(|| Instant::now() + wait))
}
