//! Turns the client's statistics into the health of the assigned partitions and reports of deleted records.

use std::ops::Range;
use std::time::Instant;

use metrics::{Counter, counter};
use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::statistics::Statistics;

use super::queues::Queues;
use crate::error::PRODUCT;
use crate::source::buffer::DeliveryBuffer;
use crate::source::settings::SourceSettings;
use crate::source::topics::Partition;

/// Offsets that the broker deleted before the group read them.
const DELETED_UNREAD: &str = "aftercommit_deleted_unread_total";

/// Inspects the assigned partitions. Runs on the polling thread.
#[derive(Debug)]
pub(crate) struct Monitor {
    /// One for each topic of the subscription, in their order.
    deleted: Vec<Counter>,
}

impl Monitor {
    /// Registers the counters at zero, so that an alert sees their first increase.
    pub(crate) fn new(settings: &SourceSettings) -> Self {
        let register = |topic: &str| {
            let (group, topic) = (settings.group.clone(), topic.to_owned());
            counter!(DELETED_UNREAD, "product" => PRODUCT, "group" => group, "topic" => topic)
        };
        Self { deleted: settings.topics.names().map(register).collect() }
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
        queues.observe(|partition, observed, early| {
            let topic = settings.topics.name(partition);
            let fetcher =
                statistics.topics.get(topic).and_then(|topic| topic.partitions.get(&partition.number));
            // Until the committed offset is known, neither gaps nor the offset of a retry are.
            if buffer.is_loaded(partition) {
                if let Some(start_offset) = buffer.start_offset(partition) {
                    observed.gaps.began_at(start_offset);
                }
                for range in fetcher.map(|fetcher| observed.gaps.deleted(fetcher)).unwrap_or_default() {
                    self.report(settings, partition, &range);
                    // Committed, so that the next owner does not count it again.
                    buffer.skip_to(partition, early.map_or(range.end, |early| early.min(range.end)));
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
