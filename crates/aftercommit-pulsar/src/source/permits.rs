//! Detects batches that another client had partly acknowledged.
//!
//! The client library drops the `ack_set` that specifies which members these are, and delivers all of them. Their number still shows:
//! the broker charges no permit for them, while the library counts one, so the broker is left with a surplus.

/// Follows the library's count of the permits that it has granted.
#[derive(Debug)]
pub(super) struct Permits {
    window: i64,
    /// `None` after an entry of unknown size.
    remaining: Option<i64>,
    /// The broker's previous count, if no entry has arrived since.
    previous: Option<i64>,
    reported: i64,
}

impl Permits {
    pub(super) fn new(window: u32) -> Self {
        Self { window: window.into(), remaining: Some(window.into()), previous: None, reported: 0 }
    }

    /// An entry with this many members arrived. The library refills the window when less than half is left.
    pub(super) fn spend(&mut self, size: Option<u32>) {
        let left = self.remaining.zip(size).map(|(remaining, size)| remaining - i64::from(size));
        self.remaining = left.map(|left| if left * 2 < self.window { self.window } else { left });
        self.previous = None;
    }

    /// Takes the broker's count. Returns a lower bound of the acknowledged members delivered since the last report.
    pub(super) fn surplus(&mut self, available: i64) -> Option<i64> {
        // A single count can include a refill for entries that have not arrived here yet.
        let is_idle = self.previous.replace(available) == Some(available);
        let expected = self.remaining.filter(|_| is_idle).unwrap_or(self.window);
        let new = available.saturating_sub(expected).saturating_sub(self.reported);
        (new > 0).then(|| {
            self.reported += new;
            new
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surplus_is_reported_once() {
        let mut permits = Permits::new(100);
        permits.spend(Some(100));
        assert_eq!([160, 160].map(|available| permits.surplus(available)), [Some(60), None]);
    }

    #[test]
    fn surplus_within_the_window_is_reported_when_idle() {
        let mut permits = Permits::new(100);
        permits.spend(Some(10));
        assert_eq!([96, 96].map(|available| permits.surplus(available)), [None, Some(6)]);
    }

    #[test]
    fn refills_and_unreadable_entries_are_not_a_surplus() {
        let mut permits = Permits::new(100);
        permits.spend(Some(40));
        assert_eq!(permits.surplus(100), None);
        permits.spend(Some(20));
        assert_eq!([100, 100].map(|available| permits.surplus(available)), [None, None]);
        permits.spend(Some(40));
        permits.spend(None);
        assert_eq!([100, 100].map(|available| permits.surplus(available)), [None, None]);
    }
}
