//! The records of one partition that were read from the client and are not yet deliveries, and the limits on them.

use std::collections::VecDeque;
use std::time::Instant;

use aftercommit_core::budget::DEFAULT_MEMORY_BUDGET;

use crate::message::Packed;

/// A pause discards the partition's pending fetch, so a smaller share would waste most of what is fetched.
const MIN_SHARE: usize = 2 << 20;

/// The limits on read-ahead, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    /// For all partitions together.
    pub(super) total: usize,
    /// For one partition. If the shares exceed the total, the partitions take turns.
    pub(super) share: usize,
}

impl Limits {
    pub(super) fn new(memory_budget: Option<usize>, fetch_buffer: usize, partitions: usize) -> Self {
        let total = memory_budget.unwrap_or(DEFAULT_MEMORY_BUDGET) / 2;
        let share = (total / partitions.max(1)).max(MIN_SHARE).min(total / 2).min(fetch_buffer);
        Self { total: total.max(1), share }
    }

    /// For the partitions that cannot deliver now, so that a share always remains for the others.
    pub(super) const fn blocked(self) -> usize {
        self.total / 2
    }
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) offset: i64,
    pub(super) content: Packed,
    /// `None` if due immediately.
    due: Option<Instant>,
}

impl Record {
    pub(super) const fn new(offset: i64, content: Packed, due: Option<Instant>) -> Self {
        Self { offset, content, due }
    }

    /// The queue's capacity can be twice its length.
    const fn bytes(&self) -> usize {
        self.content.size() + 2 * size_of::<Self>()
    }
}

#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    records: VecDeque<Record>,
    bytes: usize,
    /// The offset and due time of the first record that was dropped, until the client has been rewound to it.
    dropped: Option<(i64, Option<Instant>)>,
}

impl ReadAhead {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, record: Record) {
        self.bytes += record.bytes();
        self.records.push_back(record);
    }

    /// Takes the first record if it is due. A retry tier has one delay, so no later record is due sooner.
    pub(super) fn pop(&mut self) -> Option<Record> {
        let record = self.records.pop_front_if(|first| first.due.is_none_or(|due| due <= Instant::now()))?;
        self.bytes -= record.bytes();
        if self.records.is_empty() {
            // Each of many partitions would otherwise keep the capacity of its turn.
            self.records.shrink_to(64);
        }
        Some(record)
    }

    /// Drops the last records until at most `bytes` remain.
    pub(super) fn truncate(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some(last) = self.records.pop_back()
        {
            self.bytes -= last.bytes();
            self.dropped = Some((last.offset, last.due));
        }
    }

    /// The offset from which records must be fetched again.
    pub(super) fn dropped(&self) -> Option<i64> {
        self.dropped.map(|(offset, _)| offset)
    }

    /// Notes that the client will fetch the dropped records again.
    pub(super) const fn rewound(&mut self) {
        self.dropped = None;
    }

    /// The offset of the next record to deliver, if one was read. No commit may pass it.
    pub(super) fn next_offset(&self) -> Option<i64> {
        self.next().map(|(offset, _)| offset)
    }

    /// When the next record is due, if it has a delay.
    pub(super) fn due(&self) -> Option<Instant> {
        self.next()?.1
    }

    fn next(&self) -> Option<(i64, Option<Instant>)> {
        self.records.front().map(|first| (first.offset, first.due)).or(self.dropped)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use rdkafka::message::{OwnedMessage, Timestamp};

    use super::*;

    fn content() -> Packed {
        Packed::new(&OwnedMessage::new(None, None, "t".to_owned(), Timestamp::NotAvailable, 0, 0, None))
    }

    #[test]
    fn a_dropped_record_still_holds_back_the_commit_and_keeps_its_due_time() {
        let (mut ahead, due) = (ReadAhead::default(), Instant::now() + Duration::from_secs(60));
        for (offset, due) in [(3, None), (5, Some(due)), (6, Some(due))] {
            ahead.push(Record::new(offset, content(), due));
        }
        ahead.truncate(ahead.bytes() / 2);
        assert_eq!((ahead.next_offset(), ahead.dropped()), (Some(3), Some(5)));
        assert_eq!(ahead.pop().map(|record| record.offset), Some(3));
        assert_eq!((ahead.next_offset(), ahead.due(), ahead.bytes()), (Some(5), Some(due), 0));
    }

    #[test]
    fn a_record_waits_until_it_is_due() {
        let mut ahead = ReadAhead::default();
        ahead.push(Record::new(0, content(), Some(Instant::now() + Duration::from_secs(60))));
        ahead.push(Record::new(1, content(), None));
        assert!(ahead.pop().is_none());
    }

    proptest! {
        #[test]
        fn blocked_partitions_leave_room_for_a_share(budget in 0..1_usize << 32, buffer in 1024..1_usize << 31, partitions in 0..10_000_usize) {
            let limits = Limits::new(Some(budget), buffer, partitions);
            prop_assert!(limits.blocked() + limits.share <= limits.total && limits.share <= buffer);
        }
    }
}
