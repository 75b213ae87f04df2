use std::collections::VecDeque;
use std::ops::Range;
use std::time::Instant;

use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::statistics::{Partition as Fetcher, Statistics};

use super::corrupt::{Corrupt, is_corrupt};
use super::gaps::Gaps;
use super::state::{FetchState, fault};
use crate::error::{is_missing, reason};
use crate::source::recorder::Recording;
use crate::source::topics::{Partition, Topics};

/// What was observed during one assignment of one partition.
#[derive(Debug, Default)]
pub(super) struct Observed {
    pub(super) gaps: Gaps,
    /// The deleted offsets that the position has yet to pass, in ascending order.
    pub(super) deleted: VecDeque<(Range<i64>, Option<Recording>)>,
    pub(super) fetch_state: FetchState,
    corrupt: Option<Corrupt>,
    /// Whether its failure was logged.
    pub(super) is_failing: bool,
}

impl Observed {
    /// No offset from this one on is delivered or passed, because the committed offset is the only evidence of an unrecorded loss.
    pub(super) fn limit(&self) -> i64 {
        let unrecorded = self.deleted.front().map(|(range, _)| range.start);
        unrecorded.into_iter().chain(self.gaps.undecided()).min().unwrap_or(i64::MAX)
    }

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

    /// Fetches a corrupt batch again, and forgets it once nothing is left to read.
    pub(super) fn retry(
        &mut self,
        client: &BaseConsumer<impl ConsumerContext>,
        topics: &Topics,
        partition: Partition,
        fetcher: Option<&Fetcher>,
    ) {
        let Some(corrupt) = &mut self.corrupt else { return };
        let next = self.gaps.next();
        let is_at_end = |fetcher: &Fetcher| {
            fetcher.ls_offset >= 0 && fetcher.ls_offset <= next.unwrap_or(fetcher.lo_offset)
        };
        if !corrupt.is_stopped() && fetcher.is_some_and(is_at_end) {
            self.corrupt = None;
        } else if let Err(error) = corrupt.retry(client, topics, partition, next) {
            tracing::debug!(?partition, error = %reason(&error), "failed to refetch a corrupt batch");
        }
    }

    /// Why the partition cannot be read, if so.
    pub(super) fn failure(
        &mut self,
        partition: Partition,
        fetcher: Option<&Fetcher>,
        statistics: &Statistics,
        now: Instant,
    ) -> Option<String> {
        // A retry tier may have fewer partitions than the topic, and a deleted one is reported by the topology check.
        let is_absent = !partition.is_source() && fetcher.is_none_or(|fetcher| fetcher.unknown);
        let fault = fault(fetcher, statistics).filter(|_| !is_absent || self.fetch_state.has_error());
        let unavailable = self.fetch_state.observe(fault, now);
        self.corrupt.as_ref().map(|corrupt| corrupt.describe(self.gaps.next())).or(unavailable)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn missing_partition_is_a_failure_except_in_a_retry_tier() {
        let after_a_minute = |partition| {
            let (mut observed, statistics, now) =
                (Observed::default(), Statistics::default(), Instant::now());
            observed.failure(partition, None, &statistics, now);
            observed.failure(partition, None, &statistics, now + Duration::from_secs(60))
        };
        assert!(after_a_minute(Partition::source(3)).is_some());
        assert_eq!(after_a_minute(Partition { topic: 1, number: 3 }), None);
    }
}
