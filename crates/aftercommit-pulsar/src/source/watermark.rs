//! Which messages nobody can have had before.

use aftercommit_core::Redelivered;

use crate::message::clock;
use crate::source::entries::EntryId;

/// How exactly a broker keeps to the time of a message, and clocks agree, in milliseconds.
const CLOCK_TOLERANCE: i64 = 2000;

/// For so many messages that come in their order, one more that comes late may be suspected.
const LATE_COST: usize = 100;

/// Up to where members of a subscription may have had messages of one partition.
///
/// The broker's count of redeliveries would not help if the client library told it: it does not grow when a member dies. But a
/// broker knows how far it has read, also when no member is left. What comes after that is new. Messages that have to wait for
/// their time come in the order of their times, and nobody has them before.
///
/// When another member dies while this one is there, nothing says so. What it had comes late here, if newer messages came
/// before it; but brokers also put off what a member has no room for, on Key_Shared a good part of all. So as many that come
/// late are suspected as a member can have had; where it goes on like that, being late says nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watermark {
    /// All before this may have come to somebody until the session began.
    read: EntryId,
    /// Whether the broker said how far it was.
    is_known: bool,
    /// The furthest that came.
    last: Option<EntryId>,
    /// What was due before this may have come to somebody.
    due: i64,
    /// How many that come late may be suspected, [`LATE_COST`] times; and the most that may be.
    budget: usize,
    max_budget: usize,
}

impl Watermark {
    /// Of the next session, before it subscribes. `read`: how far the broker says that it is. It forgets that when a topic is
    /// moved: what came here before counts, too. `prefetch`: so many one member has at once.
    pub(super) fn next(self, read: Option<EntryId>, prefetch: usize) -> Self {
        let received = self.last.map(|last| EntryId { entry: last.entry + 1, ..last });
        Self {
            read: [received, read].into_iter().flatten().fold(self.read, EntryId::max),
            is_known: read.is_some(),
            last: None,
            due: clock::now() + CLOCK_TOLERANCE,
            budget: prefetch * LATE_COST,
            max_budget: prefetch * LATE_COST,
        }
    }

    /// A message came. `due`: the time that it had to wait for, if any.
    pub(super) fn classify(&mut self, entry: EntryId, due: Option<i64>) -> Redelivered {
        let is_late = self.last.is_some_and(|last| entry < last);
        let was_read = entry < self.read || !self.is_known;
        let has_waited = due.is_some_and(|due| due >= self.due);
        self.last = self.last.max(Some(entry));
        if let Some(due) = due {
            self.due = self.due.max(due.min(clock::now()) - CLOCK_TOLERANCE);
        }
        if !has_waited && (was_read || is_late && self.spend_budget()) {
            return Redelivered::Unknown;
        }
        self.budget = self.max_budget.min(self.budget + 1);
        Redelivered::No
    }

    /// Whether one that comes late is suspected.
    const fn spend_budget(&mut self) -> bool {
        let has_budget = self.budget >= LATE_COST;
        if has_budget {
            self.budget -= LATE_COST;
        }
        has_budget
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::Redelivered::{No, Unknown};

    use super::*;

    const fn entry(ledger: u64, entry: u64) -> EntryId {
        EntryId { ledger, entry }
    }

    fn begun_at(read: EntryId) -> Watermark {
        Watermark::default().next(Some(read), 2)
    }

    #[test]
    fn what_the_broker_has_not_read_is_new_and_what_comes_late_is_suspected() {
        let mut watermark = begun_at(entry(3, 10));
        for (id, expected) in [
            (entry(3, 9), Unknown),
            (entry(3, 10), No),
            // Others of its batch.
            (entry(3, 10), No),
            (entry(3, 15), No),
            (entry(3, 12), Unknown),
            (entry(5, 0), No),
            (entry(3, 16), Unknown),
        ] {
            assert_eq!(watermark.classify(id, None), expected, "{id:?}");
        }
    }

    #[test]
    fn where_much_comes_late_a_few_are_suspected() {
        let mut watermark = begun_at(entry(1, 0));
        let mut suspected = 0;
        for number in (0..10_000).map(|number| number * 10) {
            assert_eq!(watermark.classify(entry(1, number + 9), None), No);
            suspected += u32::from(watermark.classify(entry(1, number), None) == Unknown);
        }
        assert!((100..=203).contains(&suspected), "{suspected}");
    }

    #[test]
    fn what_came_before_counts_where_the_broker_has_forgotten_it() {
        let mut watermark = begun_at(entry(3, 10));
        watermark.classify(entry(3, 12), None);
        for _ in 0..2 {
            watermark = watermark.next(Some(entry(3, 4)), 2);
        }
        assert_eq!(watermark.classify(entry(3, 12), None), Unknown);
        assert_eq!(watermark.classify(entry(3, 13), None), No);
        let mut unknown = watermark.next(None, 2);
        assert_eq!(unknown.classify(entry(3, 20), None), Unknown);
        assert_eq!(unknown.next(Some(entry(3, 0)), 2).classify(entry(3, 21), None), No);
    }

    #[test]
    fn a_message_that_waited_for_its_time_is_new_when_it_is_due_after_the_beginning() {
        let mut watermark = begun_at(entry(3, 10));
        let began = clock::now();
        assert_eq!(watermark.classify(entry(3, 1), Some(began - 1)), Unknown);
        assert_eq!(watermark.classify(entry(3, 2), Some(began + 60_000)), No);
        // That one was not kept back: no reason to suspect others.
        assert_eq!(watermark.classify(entry(3, 1), Some(began + 30_000)), No);
    }
}
