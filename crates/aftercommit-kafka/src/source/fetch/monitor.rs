//! Turns the client's statistics into the health of the assigned partitions and reports of deleted records.

use std::ops::Range;
use std::time::Instant;

use metrics::{Counter, counter};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::statistics::{Partition as Fetcher, Statistics};

use super::corrupt::{Corrupt, is_corrupt};
use super::gaps::Gaps;
use super::state::{FetchState, fault};
use crate::error::{PRODUCT, reason};
use crate::source::buffer::End;
use crate::source::group::context::{Context, is_missing};
use crate::source::group::membership::SourceSettings;
use crate::source::health::Aspect;
use crate::source::topics::Partition;

/// Offsets that the broker deleted before the group read them.
const DELETED_UNREAD: &str = "aftercommit_deleted_unread_total";

/// What was observed during one assignment of one partition.
#[derive(Debug, Default)]
pub(super) struct Observed {
    pub(super) gaps: Gaps,
    fetch_state: FetchState,
    corrupt: Option<Corrupt>,
    /// Whether its failure was logged.
    is_failing: bool,
}

impl Observed {
    /// Notes a record from the partition's queue.
    pub(super) fn read(&mut self, offset: i64) {
        self.gaps.read(offset);
        self.corrupt = None;
    }

    /// Notes an error from the partition's queue.
    pub(super) fn failed(&mut self, error: &KafkaError) {
        if is_corrupt(error) {
            self.corrupt = Some(Corrupt::new(error));
        } else if is_missing(error) {
            // Supersedes an earlier error, and is handled by the context.
            self.fetch_state = FetchState::default();
        } else {
            self.fetch_state.failed(reason(error));
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.corrupt.as_ref().is_some_and(Corrupt::is_stopped)
    }
}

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

    pub(crate) fn inspect(&self, client: &BaseConsumer<Context>, statistics: &Statistics) {
        let context = client.context();
        let (mut failures, mut is_abandoned) = (Vec::new(), false);
        context.queues.observe(|partition, observed, early| {
            let topic = context.settings.topics.name(partition);
            let fetcher =
                statistics.topics.get(topic).and_then(|topic| topic.partitions.get(&partition.number));
            // Until the committed offset is known, neither gaps nor the offset of a retry are.
            if context.buffer.is_loaded(partition) {
                if let Some(start_offset) = context.buffer.start_offset(partition) {
                    observed.gaps.began_at(start_offset);
                }
                for range in fetcher.map(|fetcher| observed.gaps.deleted(fetcher)).unwrap_or_default() {
                    self.report(context, partition, &range);
                    // Committed, so that the next owner does not count it again.
                    context.buffer.skip_to(partition, early.map_or(range.end, |early| early.min(range.end)));
                }
                retry(client, partition, observed, fetcher);
                is_abandoned |= observed.fetch_state.is_abandoned(fetcher);
            }
            let failure = failure(partition, observed, fetcher, statistics, Instant::now());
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
            failures.extend(
                failure.map(|reason| format!("partition {number} of {topic} cannot be read: {reason}")),
            );
        });
        if is_abandoned {
            context.fail(End::Stuck("the client did not start fetching its assigned partitions".to_owned()));
        }
        match failures.as_slice() {
            [] => context.health.set_up(Aspect::Fetch),
            [only] => context.health.set_down(Aspect::Fetch, only),
            [first, others @ ..] => {
                context.health.set_down(Aspect::Fetch, format!("{first} (and {} more)", others.len()));
            }
        }
    }

    fn report(&self, context: &Context, partition: Partition, deleted: &Range<i64>) {
        let count = deleted.end.abs_diff(deleted.start);
        if let Some(counter) = self.deleted.get(partition.topic) {
            counter.increment(count);
        }
        tracing::warn!(
            topic = context.settings.topics.name(partition),
            partition = partition.number,
            group = context.settings.group,
            first = deleted.start,
            last = deleted.end - 1,
            count,
            "the broker deleted records before they were consumed; raise the topic's retention.ms and \
             retention.bytes, or reduce the consumer's lag"
        );
    }
}

/// Fetches a corrupt batch again, and forgets it once nothing is left to read.
fn retry(
    client: &BaseConsumer<Context>,
    partition: Partition,
    observed: &mut Observed,
    fetcher: Option<&Fetcher>,
) {
    let Some(corrupt) = &mut observed.corrupt else { return };
    let next = observed.gaps.next();
    let is_at_end =
        |fetcher: &Fetcher| fetcher.ls_offset >= 0 && fetcher.ls_offset <= next.unwrap_or(fetcher.lo_offset);
    if !corrupt.is_stopped() && fetcher.is_some_and(is_at_end) {
        observed.corrupt = None;
    } else if let Err(error) = corrupt.retry(client, partition, next) {
        tracing::debug!(?partition, error = %reason(&error), "failed to refetch a corrupt batch");
    }
}

/// Why the partition cannot be read, if so.
fn failure(
    partition: Partition,
    observed: &mut Observed,
    fetcher: Option<&Fetcher>,
    statistics: &Statistics,
    now: Instant,
) -> Option<String> {
    // A retry tier may have fewer partitions than the topic, and a deleted one is reported by the topology check.
    let is_absent = !partition.is_source() && fetcher.is_none_or(|fetcher| fetcher.unknown);
    let fault = fault(fetcher, statistics).filter(|_| !is_absent || observed.fetch_state.has_error());
    let unavailable = observed.fetch_state.observe(fault, now);
    observed.corrupt.as_ref().map(|corrupt| corrupt.describe(observed.gaps.next())).or(unavailable)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_partition_that_does_not_exist_is_a_failure_unless_it_belongs_to_a_retry_tier() {
        let after_a_minute = |partition| {
            let (mut observed, statistics, now) =
                (Observed::default(), Statistics::default(), Instant::now());
            failure(partition, &mut observed, None, &statistics, now);
            failure(partition, &mut observed, None, &statistics, now + Duration::from_secs(60))
        };
        assert!(after_a_minute(Partition::source(3)).is_some());
        assert_eq!(after_a_minute(Partition { topic: 1, number: 3 }), None);
    }
}
