//! The records of one partition that were read from the client and are not yet deliveries, and the limits on them.

use std::collections::VecDeque;
use std::time::Instant;

use crate::message::Packed;

/// The limits on read-ahead, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    /// For all partitions together.
    pub(super) total: usize,
    /// What each partition is entitled to. More is dropped when another partition needs the room.
    pub(super) share: usize,
    /// Where a partition is paused. The rest of its share is for what the client has already fetched.
    pub(super) target: usize,
}

impl Limits {
    /// Divides `total` max-min fairly: the `demands` below an equal share are met, and the others share the rest.
    pub(super) fn new(total: usize, fetch_buffer: usize, mut demands: Vec<usize>) -> Self {
        demands.sort_unstable();
        let (mut left, mut share) = (total, total);
        for (index, demand) in demands.iter().enumerate() {
            share = left / (demands.len() - index);
            if *demand > share {
                break;
            }
            left -= demand;
        }
        Self { total: total.max(1), share, target: fetch_buffer.min(share / 2) }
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
    /// The size of the record that was read last.
    last_bytes: usize,
}

impl ReadAhead {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the next record to deliver; an estimate if it has not been read.
    pub(super) fn next_bytes(&self) -> usize {
        self.records.front().map_or(self.last_bytes, Record::bytes)
    }

    pub(super) fn push(&mut self, record: Record) {
        self.last_bytes = record.bytes();
        self.bytes += record.bytes();
        self.records.push_back(record);
    }

    /// Takes the first record if it is due. A retry tier has one delay, so no later record is due sooner.
    pub(super) fn pop(&mut self) -> Option<Record> {
        let record = self.records.pop_front_if(|first| first.due.is_none_or(|due| due <= Instant::now()))?;
        self.bytes -= record.bytes();
        if self.records.is_empty() {
            // Each of many partitions would otherwise keep its largest capacity.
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
        self.records.shrink_to(2 * self.records.len());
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
    fn dropped_record_still_holds_back_the_commit_and_keeps_its_due_time() {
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
    fn record_waits_until_it_is_due() {
        let mut ahead = ReadAhead::default();
        ahead.push(Record::new(0, content(), Some(Instant::now() + Duration::from_secs(60))));
        ahead.push(Record::new(1, content(), None));
        assert!(ahead.pop().is_none());
    }

    #[test]
    fn partitions_with_a_backlog_share_the_unused_capacity() {
        let share = |demands: &[usize]| Limits::new(1000, usize::MAX, demands.to_vec()).share;
        assert_eq!([share(&[]), share(&[5]), share(&[0, usize::MAX, 0])], [1000; 3]);
        assert_eq!(share(&[usize::MAX, 60, 900, 40]), 450);
        assert_eq!(share(&[usize::MAX; 100]), 10);
    }

    proptest! {
        #[test]
        fn shares_never_exceed_the_total(total in 1..1_usize << 24, buffer in 1024..1_usize << 24, demands in prop::collection::vec(0..1_usize << 20, 1..100)) {
            let limits = Limits::new(total, buffer, demands.clone());
            prop_assert!(demands.iter().map(|demand| limits.share.min(*demand)).sum::<usize>() <= total);
            prop_assert!(limits.share >= total / demands.len() && limits.target <= buffer);
        }
    }
}
