//! Decides when the result of an `ack` means that a message is confirmed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_core::{Settled, Settlement};
use parking_lot::Mutex;

use crate::ack_window::AckWindow;
use crate::meter::Meter;

/// Reports confirmed messages to the meter, never before the broker has their acknowledgement.
///
/// With cumulative acknowledgement, `ack` returns `Staged` while an earlier message is unsettled, and `Confirmed` once
/// the covering commit has returned. In any prefix of the messages, the last to be settled was the lowest unsettled
/// one, so it is not `Staged` and its commit covers the whole prefix. A prefix is therefore committed exactly when all
/// its `ack`s have returned.
///
/// With individual acknowledgement, a `Staged` ack is sent with the next group, without notification. Groups are sent
/// in ack order, and `Confirmed` means that the broker has read the group, so it also confirms all earlier acks.
pub(super) struct Tally {
    meter: Arc<Meter>,
    in_order: Option<Mutex<InOrder>>,
    ack_numbers: AtomicU64,
    /// The ack number and `sent_at` of each `Staged` message.
    staged: Mutex<Vec<(u64, u64)>>,
}

#[derive(Default)]
struct InOrder {
    next: i64,
    ack_window: AckWindow,
}

impl Tally {
    pub(super) fn new(meter: Arc<Meter>, settlement: Settlement) -> Self {
        let in_order = (settlement == Settlement::UpTo).then(Mutex::default);
        Self { meter, in_order, ack_numbers: AtomicU64::new(0), staged: Mutex::default() }
    }

    pub(super) fn received(&self) {
        self.meter.received();
    }

    /// Numbers a delivery.
    pub(super) fn deliver(&self, sent_at: u64) -> i64 {
        let Some(in_order) = &self.in_order else { return 0 };
        let mut in_order = in_order.lock();
        let number = in_order.next;
        in_order.next += 1;
        in_order.ack_window.deliver(number, sent_at);
        number
    }

    /// Numbers an `ack` as it begins.
    pub(super) fn ack_number(&self) -> u64 {
        self.ack_numbers.fetch_add(1, Ordering::AcqRel)
    }

    /// Records a successful `ack`.
    pub(super) fn acked(&self, number: i64, ack_number: u64, sent_at: u64, settled: Settled) {
        let Some(in_order) = &self.in_order else {
            return self.acked_individually(ack_number, sent_at, settled);
        };
        let mut in_order = in_order.lock();
        if !in_order.ack_window.settle(number) {
            return;
        }
        for entry in in_order.ack_window.take() {
            self.meter.confirmed(entry.sent_at);
        }
    }

    fn acked_individually(&self, ack_number: u64, sent_at: u64, settled: Settled) {
        let mut staged = self.staged.lock();
        if settled == Settled::Staged {
            return staged.push((ack_number, sent_at));
        }
        for (_, sent_at) in staged.extract_if(.., |(other, _)| *other < ack_number) {
            self.meter.confirmed(sent_at);
        }
        self.meter.confirmed(sent_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cumulative_ack_counts_once_all_earlier_acks_have_returned() {
        let meter = Meter::new(3);
        let tally = Tally::new(Arc::clone(&meter), Settlement::UpTo);
        let numbers = [tally.deliver(0), tally.deliver(0), tally.deliver(0)];
        let acked = |number: i64| tally.acked(number, tally.ack_number(), 0, Settled::Staged);
        acked(numbers[1]);
        assert_eq!(meter.count(), 0);
        acked(numbers[0]);
        assert_eq!(meter.count(), 2);
        acked(numbers[2]);
        assert!(meter.done().is_cancelled());
    }

    #[test]
    fn confirmed_individual_ack_counts_immediately() {
        let meter = Meter::new(2);
        let tally = Tally::new(Arc::clone(&meter), Settlement::Each);
        tally.deliver(0);
        tally.acked(tally.deliver(0), tally.ack_number(), 0, Settled::Confirmed);
        assert_eq!(meter.count(), 1);
    }

    #[test]
    fn staged_individual_ack_counts_when_a_later_ack_is_confirmed() {
        let meter = Meter::new(4);
        let tally = Tally::new(Arc::clone(&meter), Settlement::Each);
        let ack_numbers = [tally.ack_number(), tally.ack_number(), tally.ack_number(), tally.ack_number()];
        tally.acked(0, ack_numbers[1], 0, Settled::Staged);
        tally.acked(0, ack_numbers[2], 0, Settled::Staged);
        tally.acked(0, ack_numbers[0], 0, Settled::Confirmed);
        assert_eq!(meter.count(), 1, "later acks are not confirmed yet");
        tally.acked(0, ack_numbers[3], 0, Settled::Confirmed);
        assert!(meter.done().is_cancelled());
    }
}
