//! Finds offsets that the broker deleted before this group read them.
//!
//! Compaction and transaction markers leave holes between delivered offsets too, but they do not move the start of the log.
//! A hole counts only below the log start, and only if it was fetched by the time that the client recovered from an out-of-range position.

use std::ops::Range;

use rdkafka::statistics::Partition as Statistics;

/// After this many statistics without a log start, a hole no longer delays its partition. A paused partition may never learn it.
const MAX_INCONCLUSIVE: u8 = 5;

/// The offsets read during one assignment of one partition.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The first offset read, until it has been compared with the group's committed offset.
    first: Option<i64>,
    /// Everything below it was read, passed or reported.
    next: Option<i64>,
    /// Not yet compared with the log start. In ascending order.
    holes: Vec<Range<i64>>,
    /// No reset has skipped an offset from this one on. It is `i64::MAX` until statistics show where fetching continued.
    reset_below: i64,
    /// How many statistics in a row have left a hole below that.
    inconclusive: u8,
}

impl Gaps {
    /// The offset at which reading continues, if it is known.
    pub(super) const fn next(&self) -> Option<i64> {
        self.next
    }

    /// The offset from which records wait until statistics show whether a loss precedes them.
    pub(super) fn undecided(&self) -> Option<i64> {
        self.first_suspect().filter(|_| self.inconclusive < MAX_INCONCLUSIVE)
    }

    fn first_suspect(&self) -> Option<i64> {
        self.first.or(self.holes.first().map(|hole| hole.start)).filter(|offset| *offset < self.reset_below)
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

    /// Notes the offset at which this assignment began, if the group had one.
    pub(super) fn began_at(&mut self, offset: Option<i64>) {
        match (self.first.take(), offset) {
            (Some(first), Some(offset)) if first > offset => self.holes.insert(0, offset..first),
            _ => self.next = self.next.or(offset),
        }
    }

    /// Notes that the client found a position out of range, possibly in this partition.
    pub(super) const fn reset(&mut self) {
        self.reset_below = i64::MAX;
    }

    /// Returns the offsets newly found to be deleted unread.
    pub(super) fn deleted(&mut self, statistics: &Statistics) -> Vec<Range<i64>> {
        let deleted = self.compare(statistics);
        self.inconclusive = self.first_suspect().map_or(0, |_| self.inconclusive.saturating_add(1));
        deleted
    }

    fn compare(&mut self, statistics: &Statistics) -> Vec<Range<i64>> {
        let (start, fetched) = (statistics.lo_offset, statistics.next_offset);
        if start < 0 || statistics.fetch_state != "active" {
            return Vec::new();
        }
        if self.reset_below == i64::MAX
            && fetched >= start
            && self.holes.first().is_none_or(|hole| hole.end <= fetched)
        {
            self.reset_below = fetched;
        }
        // Statistics taken before a hole was fetched have an outdated log start.
        let holes = self.holes.extract_if(.., |hole| hole.end <= fetched);
        let mut deleted: Vec<_> = holes.map(|hole| hole.start..hole.end.min(start)).collect();
        // If no record is left, none arrives to reveal the hole.
        if let Some(next) = self.next.filter(|next| *next < start.min(self.reset_below))
            && statistics.fetchq_cnt == 0
            && fetched >= start
        {
            deleted.push(next..start);
            self.next = Some(start);
        }
        deleted.retain(|range| !range.is_empty() && range.start < self.reset_below);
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
        gaps.began_at(Some(10));
        assert_eq!(deleted(&mut gaps, 910, 911, 0), [(10, 910)]);
        gaps.began_at(Some(10));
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

    #[test]
    fn only_a_hole_that_may_be_a_reset_delays_records() {
        let mut gaps = after_reset(&[4, 20]);
        assert_eq!(gaps.undecided(), Some(4));
        gaps.began_at(None);
        assert_eq!(gaps.undecided(), Some(5));
        assert_eq!(deleted(&mut gaps, 20, 21, 0), [(5, 20)]);
        gaps.read(22);
        assert_eq!(gaps.undecided(), None);
        assert_eq!(deleted(&mut gaps, 23, 23, 0), [], "a marker that was fetched after the reset");
    }

    #[test]
    fn unknown_log_start_delays_records_for_a_limited_time() {
        let mut gaps = after_reset(&[20]);
        gaps.began_at(Some(5));
        for _ in 0..MAX_INCONCLUSIVE {
            assert_eq!(gaps.undecided(), Some(5));
            assert_eq!(deleted(&mut gaps, -1, 21, 0), []);
        }
        assert_eq!(gaps.undecided(), None);
        assert_eq!(deleted(&mut gaps, 20, 21, 0), [(5, 20)]);
    }
}
