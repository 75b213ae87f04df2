//! Determines which messages cannot have been delivered before.

use aftercommit_core::Redelivered;

use crate::entry_id::EntryId;
use crate::message::clock;

/// The tolerance for the broker's delayed-delivery timer and for clock skew, in milliseconds.
const CLOCK_TOLERANCE: i64 = 2000;

/// How many in-order messages earn the budget to suspect one more late message.
const LATE_COST: usize = 100;

/// The position up to which one partition's messages may already have been delivered to some consumer.
///
/// The broker's redelivery count would not help even if the client library exposed it, because it does not grow when a
/// consumer crashes. But the broker knows its read position, even with no consumer connected, and everything after it
/// is new. Delayed messages arrive in the order of their delivery times and are not delivered earlier.
///
/// Nothing signals that another consumer has crashed while this one is connected. Its messages arrive here late, that
/// is, after newer ones. But brokers also postpone messages for which a consumer has no room, on Key_Shared a large
/// share of them. So only as many late messages are suspected as one consumer can have held. Beyond that, lateness is
/// not evidence.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watermark {
    /// Entries before this may have been delivered before the session began.
    read: EntryId,
    /// Whether the broker reported its read position.
    is_known: bool,
    /// The highest entry received.
    last: Option<EntryId>,
    /// Delayed messages that were due before this time may have been delivered.
    due: i64,
    /// How many late messages may still be suspected, multiplied by [`LATE_COST`].
    budget: usize,
    max_budget: usize,
}

impl Watermark {
    /// The watermark for the next session, computed before it subscribes. `read` is the broker's read position. The
    /// broker forgets it when a topic moves, so the entries received earlier count too.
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

    /// Records a received entry and returns whether it may be a redelivery. `due` is its delivery time, if it was
    /// delayed.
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

    /// Spends the budget for suspecting one late message, if there is enough.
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

    fn starting_at(read: EntryId) -> Watermark {
        Watermark::default().next(Some(read), 2)
    }

    #[test]
    fn unread_entries_are_new_and_late_ones_are_possible_redeliveries() {
        let mut watermark = starting_at(entry(3, 10));
        for (id, expected) in [
            (entry(3, 9), Unknown),
            (entry(3, 10), No),
            // Another member of the same batch.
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
    fn few_entries_are_flagged_when_many_arrive_late() {
        let mut watermark = starting_at(entry(1, 0));
        let mut flagged = 0;
        for number in (0..10_000).map(|number| number * 10) {
            assert_eq!(watermark.classify(entry(1, number + 9), None), No);
            flagged += u32::from(watermark.classify(entry(1, number), None) == Unknown);
        }
        assert!((100..=203).contains(&flagged), "{flagged}");
    }

    #[test]
    fn watermark_survives_a_rewind_of_the_broker_read_position() {
        let mut watermark = starting_at(entry(3, 10));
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
    fn delayed_message_is_new_if_it_is_due_after_the_session_start() {
        let mut watermark = starting_at(entry(3, 10));
        let began = clock::now();
        assert_eq!(watermark.classify(entry(3, 1), Some(began - 1)), Unknown);
        assert_eq!(watermark.classify(entry(3, 2), Some(began + 60_000)), No);
        // The broker did not delay that message, which does not make others possible redeliveries.
        assert_eq!(watermark.classify(entry(3, 1), Some(began + 30_000)), No);
    }
}
