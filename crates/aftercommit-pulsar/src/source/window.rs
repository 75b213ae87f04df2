//! Chooses how many messages the broker may send ahead on one partition.
//!
//! The client library keeps about twice that many in memory, whatever their size, and the number is fixed for a consumer. A
//! session is therefore replaced when its messages turn out much larger or smaller than its permits suit.

/// The library may hold this much over all partitions even with a smaller budget, because a new session causes redeliveries.
const MIN_BYTES: usize = 16 << 20;

/// Permits grow only after this many messages, so that a mix of sizes does not keep replacing the session.
const GROW_AFTER: usize = 1000;

/// The permits of a partition with small messages. At least this many arrive during a flush even if the buffer is full, so the
/// number is small, but large enough to cover a round trip. A prefetch above 200 may be for batches, which half of it leaves partly empty.
pub(super) fn max_permits(prefetch: usize, partitions: u32) -> u32 {
    let share = u32::try_from(prefetch).unwrap_or(u32::MAX) / partitions.max(1);
    share.saturating_sub(100).clamp(100, 500).min(share).max(share / 2).max(1)
}

/// Follows the message sizes of one session.
#[derive(Debug)]
pub(super) struct Window {
    permits: usize,
    max_permits: usize,
    /// This partition's part of the read-ahead budget.
    share: usize,
    /// A moving sum: about the size of as many messages as the library holds.
    recent: usize,
    count: usize,
    /// How many messages have arrived since the last one that was too large for more permits.
    small: usize,
}

impl Window {
    /// `read_ahead` is in bytes, for all partitions.
    pub(super) fn new(permits: u32, prefetch: usize, partitions: u32, read_ahead: usize) -> Self {
        let (permits, max_permits) = (permits as usize, max_permits(prefetch, partitions) as usize);
        let share = read_ahead.max(MIN_BYTES) / partitions.max(1) as usize;
        Self { permits, max_permits, share, recent: 0, count: 0, small: 0 }
    }

    pub(super) fn record(&mut self, bytes: usize) {
        if self.count == held(self.permits) {
            self.recent -= self.recent / self.count;
        } else {
            self.count += 1;
        }
        self.recent += bytes;
        self.small = if self.suited(bytes) > self.permits { self.small + 1 } else { 0 };
    }

    /// The permits for a new session, if this one's no longer suit.
    pub(super) fn resize(&self) -> Option<u32> {
        let suited = self.suited(self.recent / self.count.max(1));
        let is_unsuited = self.recent > self.share && suited < self.permits
            || self.small >= GROW_AFTER && suited >= (self.permits * 2).min(self.max_permits);
        u32::try_from(suited).ok().filter(|_| is_unsuited)
    }

    /// The permits at which messages of this size fill half of the share.
    fn suited(&self, bytes: usize) -> usize {
        (self.share / bytes.max(1) / 4).clamp(1, self.max_permits)
    }
}

/// How many messages the library holds at most: those queued for us, and those in transit.
const fn held(permits: usize) -> usize {
    2 * permits + 2
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of messages after which the session is replaced, and the new permits.
    fn resized(permits: u32, sizes: impl IntoIterator<Item = usize>) -> Option<(usize, u32)> {
        let mut window = Window::new(permits, 200, 1, 32 << 20);
        sizes.into_iter().take(10_000).zip(1..).find_map(|(size, count)| {
            window.record(size);
            Some((count, window.resize()?))
        })
    }

    #[test]
    fn permits_follow_a_partitions_share_of_the_prefetch() {
        let permits = [1, 50, 200, 400, 600, 2000].map(|share| max_permits(share * 3, 3));
        assert_eq!(permits, [1, 50, 100, 300, 500, 1000]);
    }

    #[test]
    fn large_messages_lower_the_permits_once() {
        assert_eq!(resized(100, std::iter::repeat(1 << 20)), Some((33, 8)));
        assert_eq!(resized(8, std::iter::repeat(1 << 20)), None);
        assert_eq!(resized(1, std::iter::repeat(100 << 20)), None);
    }

    #[test]
    fn small_messages_restore_the_permits() {
        assert_eq!(resized(1, std::iter::repeat(1000)), Some((GROW_AFTER, 100)));
        assert_eq!(resized(100, std::iter::repeat(1000)), None);
    }

    #[test]
    fn occasional_large_message_changes_nothing() {
        let sizes = (0..).map(|number| if number % 500 == 0 { 5 << 20 } else { 1000 });
        assert_eq!((resized(100, sizes.clone()), resized(8, sizes)), (None, None));
    }
}
