//! Tracks which messages are acknowledged on a broker with cumulative acknowledgement.

use std::collections::VecDeque;

/// Messages in delivery order, from the lowest unsettled one. The baseline uses it to choose the offset to commit, and
/// aftercommit's meter to decide when a `Staged` message is confirmed.
#[derive(Debug, Default)]
pub(crate) struct AckWindow(VecDeque<Entry>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) number: i64,
    pub(crate) sent_at: u64,
    settled: bool,
}

impl AckWindow {
    /// Records a delivery. Numbers must increase.
    pub(crate) fn deliver(&mut self, number: i64, sent_at: u64) {
        self.0.push_back(Entry { number, sent_at, settled: false });
    }

    /// Marks a delivery as settled, and returns whether [`Self::take`] would return anything.
    pub(crate) fn settle(&mut self, number: i64) -> bool {
        let found = self.0.binary_search_by_key(&number, |entry| entry.number);
        if let Some(entry) = found.ok().and_then(|at| self.0.get_mut(at)) {
            entry.settled = true;
        }
        self.0.front().is_some_and(|entry| entry.settled)
    }

    /// Removes the settled prefix.
    pub(crate) fn take(&mut self) -> Vec<Entry> {
        let settled = self.0.iter().take_while(|entry| entry.settled).count();
        self.0.drain(..settled).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_stops_at_the_first_unsettled_message() {
        let mut ack_window = AckWindow::default();
        for number in [3, 5, 6, 9] {
            ack_window.deliver(number, 0);
        }
        assert!(!ack_window.settle(5));
        assert_eq!(ack_window.take(), []);
        assert!(ack_window.settle(3));
        assert!(ack_window.settle(9));
        let numbers = |taken: Vec<Entry>| taken.iter().map(|entry| entry.number).collect::<Vec<_>>();
        assert_eq!(numbers(ack_window.take()), [3, 5]);
        assert!(ack_window.settle(6));
        assert_eq!(numbers(ack_window.take()), [6, 9]);
    }
}
