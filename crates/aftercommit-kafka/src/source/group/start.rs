//! Where a group with [`Start::Latest`](crate::Start::Latest) begins.
//!
//! `auto.offset.reset=latest` would jump to the end whenever a partition has no valid commit: after a restart, in a new partition,
//! in a retry tier, and after retention. The client therefore always resets to the earliest offset, and the end is resolved here,
//! once, for the partitions that existed when the group started. Their number is stored in the metadata of every commit.

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Instant;

use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::{Offset, TopicPartitionList};

use crate::source::buffer::DeliveryBuffer;
use crate::source::health::{Aspect, SourceHealth};
use crate::source::partition::reservation::initial_partitions;
use crate::source::settings::{SourceSettings, response_timeout};
use crate::source::topics::Partition;

/// The start positions of one member. Changed on the polling thread only.
#[derive(Debug, Default)]
pub(crate) struct Starts {
    /// How many partitions the topic had when the group started; 0 if unknown.
    initial: AtomicI32,
    is_pending: AtomicBool,
}

impl Starts {
    pub(crate) fn initial_partitions(&self) -> Option<i32> {
        Some(self.initial.load(Ordering::Acquire)).filter(|count| *count > 0)
    }

    /// Returns the offsets to start at and to commit, for those of the `given` partitions that need a commit. Blocks for up to
    /// the request timeout.
    pub(crate) fn resolve(
        &self,
        client: &BaseConsumer<impl ConsumerContext>,
        settings: &SourceSettings,
        given: &[Partition],
    ) -> KafkaResult<Vec<(Partition, i64)>> {
        let source = || given.iter().copied().filter(|partition| partition.is_source());
        let Some(highest) = source().map(|partition| partition.number).max() else { return Ok(Vec::new()) };
        let topic = settings.topics.source();
        let deadline = Instant::now() + response_timeout(&settings.config);
        let left = || deadline.saturating_duration_since(Instant::now());

        let metadata = client.fetch_metadata(Some(topic), left())?;
        let listed = metadata.topics().iter().flat_map(|topic| topic.partitions());
        let count = listed.map(|partition| partition.id()).fold(highest, i32::max) + 1;
        let mut all = TopicPartitionList::new();
        all.add_partition_range(topic, 0, count - 1);
        let commits = client.committed_offsets(all, left())?;
        let stored =
            commits.elements().iter().filter_map(|commit| initial_partitions(commit.metadata())).min();
        let initial = stored.unwrap_or(count);

        let (mut starts, mut ends) = (Vec::new(), TopicPartitionList::new());
        for partition in source() {
            let commit = commits.find_partition(topic, partition.number).ok_or(NO_OFFSET)?;
            commit.error()?;
            match commit.offset() {
                Offset::Offset(_) if initial_partitions(commit.metadata()).is_some() => {}
                // Committed by another client or version: repeated to store the number of partitions.
                Offset::Offset(offset) => starts.push((partition, offset)),
                // Added after the group started, so all of its records are new.
                _ if partition.number >= initial => {}
                _ => ends.add_partition_offset(topic, partition.number, Offset::End)?,
            }
        }
        if ends.count() > 0 {
            for end in client.offsets_for_times(ends, left())?.elements() {
                end.error()?;
                let Offset::Offset(offset) = end.offset() else { return Err(NO_OFFSET) };
                starts.extend(
                    settings.topics.find(topic, end.partition()).map(|partition| (partition, offset)),
                );
            }
        }
        self.initial.store(initial, Ordering::Release);
        Ok(starts)
    }

    /// Has the commit thread store the positions. The source is not ready until it has.
    pub(crate) fn commit(&self, starts: &[(Partition, i64)], buffer: &DeliveryBuffer, health: &SourceHealth) {
        for (partition, offset) in starts {
            buffer.skip_to(*partition, *offset);
            self.is_pending.store(true, Ordering::Relaxed);
            health.set_down(Aspect::Start, "committing the start position");
        }
    }

    /// Updates the health once all positions are committed.
    pub(crate) fn check(&self, buffer: &DeliveryBuffer, health: &SourceHealth) {
        if self.is_pending.load(Ordering::Relaxed) && !buffer.has_uncommitted_start() {
            self.is_pending.store(false, Ordering::Relaxed);
            health.set_up(Aspect::Start);
        }
    }
}

const NO_OFFSET: KafkaError = KafkaError::OffsetFetch(Code::NoOffset);
