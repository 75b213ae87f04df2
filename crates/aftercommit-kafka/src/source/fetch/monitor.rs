//! Turns the client's statistics into the health of the assigned partitions and reports of deleted records.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use aftercommit_core::driver::facts::Loss;
use metrics::{Counter, counter};
use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::statistics::Statistics;

use super::queues::Queues;
use crate::error::PRODUCT;
use crate::source::buffer::DeliveryBuffer;
use crate::source::recorder::Recording;
use crate::source::settings::SourceSettings;
use crate::source::topics::Partition;
use crate::source::unparker::Unparker;

/// Offsets that the broker deleted before the group read them.
const DELETED_UNREAD: &str = "aftercommit_deleted_unread_total";

/// Inspects the assigned partitions. Runs on the polling thread.
#[derive(Debug)]
pub(crate) struct Monitor {
    /// One for each topic of the subscription, in their order.
    deleted: Vec<Counter>,
    /// Set when a loss may be passed.
    has_recorded: Arc<AtomicBool>,
    unparker: Unparker,
}

impl Monitor {
    /// Registers the counters at zero, so that an alert sees their first increase.
    pub(crate) fn new(settings: &SourceSettings, unparker: Unparker) -> Self {
        let register = |topic: &str| {
            let (group, topic) = (settings.group.clone(), topic.to_owned());
            counter!(DELETED_UNREAD, "product" => PRODUCT, "group" => group, "topic" => topic)
        };
        Self {
            deleted: settings.topics.names().map(register).collect(),
            has_recorded: Arc::default(),
            unparker,
        }
    }

    /// Returns why partitions cannot be read, if any cannot, and whether the client has given up starting one.
    pub(crate) fn inspect<C: ConsumerContext>(
        &self,
        client: &BaseConsumer<C>,
        settings: &SourceSettings,
        queues: &Queues<C>,
        buffer: &DeliveryBuffer,
        statistics: &Statistics,
    ) -> (Option<String>, bool) {
        let (mut failures, mut is_abandoned) = (Vec::new(), false);
        queues.observe(|partition, observed, _| {
            let topic = settings.topics.name(partition);
            let fetcher =
                statistics.topics.get(topic).and_then(|topic| topic.partitions.get(&partition.number));
            // Until the committed offset is known, neither gaps nor the offset of a retry are.
            if buffer.is_loaded(partition) {
                observed.gaps.began_at(buffer.start_offset(partition));
                for range in fetcher.map(|fetcher| observed.gaps.deleted(fetcher)).unwrap_or_default() {
                    let recording = self.record(settings, topic, partition, range.clone());
                    observed.deleted.push_back((range, recording));
                }
                observed.retry(client, &settings.topics, partition, fetcher);
                is_abandoned |= observed.fetch_state.is_abandoned(fetcher);
            }
            let failure = observed.failure(partition, fetcher, statistics, Instant::now());
            match (&failure, std::mem::replace(&mut observed.is_failing, failure.is_some())) {
                (Some(error), false) => {
                    tracing::error!(topic, partition = partition.number, error, "partition cannot be read");
                }
                (None, true) => {
                    tracing::info!(topic, partition = partition.number, "partition is readable again")
                }
                _ => {}
            }
            let number = partition.number;
            let describe = |reason| format!("partition {number} of {topic} cannot be read: {reason}");
            // The topology check reports an optional tier that still holds messages.
            if partition.is_source() || !settings.topics.has_optional_tiers() {
                failures.extend(failure.map(describe));
            }
        });
        let failure = match failures.as_slice() {
            [] | [_] => failures.pop(),
            [first, others @ ..] => Some(format!("{first} (and {} more)", others.len())),
        };
        (failure, is_abandoned)
    }

    fn record(
        &self,
        settings: &SourceSettings,
        topic: &str,
        partition: Partition,
        deleted: Range<i64>,
    ) -> Option<Recording> {
        let (has_recorded, unparker) = (Arc::clone(&self.has_recorded), self.unparker.clone());
        let on_done = move || {
            has_recorded.store(true, Ordering::Release);
            unparker.unpark();
        };
        let Some(recorder) = &settings.recorder else {
            on_done();
            return None;
        };
        Some(
            recorder.start(Loss::new(format!("partition {} of {topic}", partition.number), deleted), on_done),
        )
    }

    /// Counts the recorded losses and commits their ends, so that the next owner does not report them again.
    pub(crate) fn pass_recorded<C: ConsumerContext>(
        &self,
        settings: &SourceSettings,
        queues: &Queues<C>,
        buffer: &DeliveryBuffer,
    ) {
        if !self.has_recorded.swap(false, Ordering::AcqRel) {
            return;
        }
        queues.observe(|partition, observed, early| {
            while let Some((range, _)) = observed
                .deleted
                .pop_front_if(|(_, recording)| recording.as_ref().is_none_or(Recording::is_done))
            {
                self.report(settings, partition, &range);
                // The log may have been replaced by a shorter one meanwhile.
                let unread = [early, observed.gaps.next()].into_iter().flatten();
                buffer.skip_to(partition, unread.fold(range.end, i64::min));
            }
        });
    }

    fn report(&self, settings: &SourceSettings, partition: Partition, deleted: &Range<i64>) {
        let count = deleted.end.abs_diff(deleted.start);
        if let Some(counter) = self.deleted.get(partition.topic) {
            counter.increment(count);
        }
        tracing::warn!(
            topic = settings.topics.name(partition),
            partition = partition.number,
            group = settings.group,
            first = deleted.start,
            last = deleted.end - 1,
            count,
            "the broker deleted records before they were consumed; raise the topic's retention.ms and \
             retention.bytes, or reduce the consumer's lag"
        );
    }
}
