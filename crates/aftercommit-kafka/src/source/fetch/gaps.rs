//! Finds offsets that the broker deleted before this group read them.
//!
//! Compaction and transaction markers leave holes between delivered offsets too, but they do not move the start of the log.
//! A hole counts only below the log start, and only after the client has reported an out-of-range position.

use std::ops::Range;

use rdkafka::statistics::Partition as Statistics;

/// The offsets read during one assignment of one partition.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The first offset read, until it has been compared with the group's committed offset.
    first: Option<i64>,
    /// Everything below it was read, passed or reported.
    next: Option<i64>,
    /// Not yet compared with the log start.
    holes: Vec<Range<i64>>,
    was_reset: bool,
}

impl Gaps {
    /// The offset at which reading continues, if it is known.
    pub(super) const fn next(&self) -> Option<i64> {
        self.next
    }

    /// Notes a record taken from the partition's queue.
    pub(super) fn read(&mut self, offset: i64) {
        match self.next.replace(offset + 1) {
            None => self.first = Some(offset),
            Some(next) if offset > next => self.holes.push(next..offset),
            // The log was truncated or replaced: earlier holes refer to other records.
            Some(next) if offset < next => self.holes.clear(),
            Some(_) => {}
        }
    }

    /// Notes that the records from this offset on were dropped, and will be read again.
    pub(super) fn rewind(&mut self, offset: i64) {
        self.next = Some(offset);
        self.holes.retain(|hole| hole.end <= offset);
    }

    /// Notes the client's position, which also passes transaction markers.
    pub(super) fn pass(&mut self, position: i64) {
        if self.next < Some(position) {
            self.read(position - 1);
        }
    }

    /// Notes the offset at which this assignment began.
    pub(super) fn began_at(&mut self, offset: i64) {
        match self.first.take() {
            Some(first) if first > offset => self.holes.push(offset..first),
            Some(_) => {}
            None => self.next = self.next.or(Some(offset)),
        }
    }

    /// Notes that the client found a position out of range, possibly in this partition.
    pub(super) const fn reset(&mut self) {
        self.was_reset = true;
    }

    /// Returns the offsets newly found to be deleted unread.
    pub(super) fn deleted(&mut self, statistics: &Statistics) -> Vec<Range<i64>> {
        let (start, fetched) = (statistics.lo_offset, statistics.next_offset);
        if start < 0 || statistics.fetch_state != "active" {
            return Vec::new();
        }
        // Statistics taken before a hole was fetched have an outdated log start.
        let holes = self.holes.extract_if(.., |hole| hole.end <= fetched);
        let mut deleted: Vec<_> = holes.map(|hole| hole.start..hole.end.min(start)).collect();
        if !self.was_reset {
            return Vec::new();
        }
        // If no record is left, none arrives to reveal the hole.
        if let Some(next) = self.next.filter(|next| *next < start)
            && statistics.fetchq_cnt == 0
            && fetched >= start
        {
            deleted.push(next..start);
            self.next = Some(start);
        }
        deleted.retain(|range| !range.is_empty());
        deleted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deleted(gaps: &mut Gaps, start: i64, fetched: i64, queued: i64) -> Vec<(i64, i64)> {
        let statistics = Statistics {
            lo_offset: start,
            next_offset: fetched,
            fetchq_cnt: queued,
            fetch_state: "active".to_owned(),
            ..Statistics::default()
        };
        gaps.deleted(&statistics).into_iter().map(|range| (range.start, range.end)).collect()
    }

    fn after_reset(offsets: &[i64]) -> Gaps {
        let mut gaps = Gaps::default();
        gaps.reset();
        offsets.iter().for_each(|offset| gaps.read(*offset));
        gaps
    }

    #[test]
    fn gap_counts_once_and_only_below_the_log_start() {
        let mut gaps = after_reset(&[8, 9, 52, 60]);
        assert_eq!(deleted(&mut gaps, 0, 10, 0), [], "outdated statistics");
        assert_eq!(deleted(&mut gaps, 50, 61, 0), [(10, 50)]);
        assert_eq!(deleted(&mut gaps, 61, 61, 0), []);
    }

    #[test]
    fn first_record_is_compared_with_the_committed_offset() {
        let mut gaps = after_reset(&[910]);
        gaps.began_at(10);
        assert_eq!(deleted(&mut gaps, 910, 911, 0), [(10, 910)]);
        gaps.began_at(10);
        assert_eq!(deleted(&mut gaps, 910, 911, 0), []);
    }

    #[test]
    fn gap_that_is_read_twice_counts_once() {
        let mut gaps = after_reset(&[1, 5, 6, 9]);
        gaps.rewind(6);
        [6, 9].into_iter().for_each(|offset| gaps.read(offset));
        assert_eq!(deleted(&mut gaps, 9, 10, 0), [(2, 5), (7, 9)]);
    }

    #[test]
    fn emptied_partition_counts_once_its_queue_is_empty() {
        let mut gaps = after_reset(&[4]);
        assert_eq!(deleted(&mut gaps, 20, 20, 1), []);
        gaps.read(5);
        assert_eq!(deleted(&mut gaps, 20, 20, 0), [(6, 20)]);
        gaps.read(20);
        assert_eq!(deleted(&mut gaps, 20, 21, 0), []);
    }

    #[test]
    fn gaps_deleted_after_they_were_fetched_do_not_count() {
        let mut gaps = Gaps::default();
        [0, 2, 7].into_iter().for_each(|offset| gaps.read(offset));
        gaps.pass(9);
        assert_eq!(deleted(&mut gaps, 9, 9, 0), []);
        gaps.reset();
        assert_eq!(deleted(&mut gaps, 9, 9, 0), [], "another partition was reset");
    }
}
