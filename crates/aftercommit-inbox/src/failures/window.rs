//! Limits the rows in memory to about a second of work. More would delay the other due keys, and keep work from idle instances.

use std::time::Duration;

use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(1);

/// Between two turns, a key waits for a poll and for a lane. With one row per turn, that wait would set its rate.
const MIN_ROWS_PER_KEY: usize = 4;

pub(super) struct Window {
    lanes: usize,
    /// One batch for each lane.
    min: usize,
    prefetch: usize,
    began: Instant,
    /// The rows that were settled in the previous period, and in this one.
    settled: [usize; 2],
}

impl Window {
    pub(super) fn new(lanes: usize, max_batch: usize, prefetch: usize) -> Self {
        Self { lanes, min: lanes.saturating_mul(max_batch), prefetch, began: Instant::now(), settled: [0; 2] }
    }

    pub(super) fn record(&mut self, settled: usize) {
        self.settled[1] += settled;
        if self.began.elapsed() >= PERIOD {
            self.began = Instant::now();
            self.settled = [self.settled[1], 0];
        }
    }

    /// A key may have only one row.
    pub(super) fn keys(&self) -> usize {
        self.settled.into_iter().fold(self.min, usize::max)
    }

    fn rows(&self) -> usize {
        self.keys().max(self.lanes * MIN_ROWS_PER_KEY).min(self.prefetch)
    }

    pub(super) fn rows_per_key(&self) -> usize {
        (self.rows() / self.lanes).max(1)
    }

    /// How many rows to load in addition to `rows` of `keys`.
    pub(super) fn room(&self, rows: usize, keys: usize) -> usize {
        // A key that has become slow can have more rows than the whole window.
        let for_idle_lanes = self.lanes.saturating_sub(keys) * self.rows_per_key();
        // Rounded up, so that no key gets a shorter turn than the others.
        let wanted = self.rows().saturating_sub(rows).next_multiple_of(self.rows_per_key());
        wanted.max(for_idle_lanes).min(self.prefetch.saturating_sub(rows))
    }

    /// Whether a lane is without work, or soon will be.
    pub(super) fn is_low(&self, rows: usize, keys: usize) -> bool {
        keys < self.lanes || rows * 2 <= self.rows()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn window_follows_the_rate_within_its_bounds() {
        let mut window = Window::new(4, 2, 400);
        assert_eq!((window.keys(), window.rows()), (8, 16));
        window.record(100);
        assert_eq!((window.rows(), window.rows_per_key()), (100, 25));
        assert_eq!(window.room(90, 4), 25);
        assert_eq!(
            [(90, 4), (90, 3), (50, 4)].map(|(rows, keys)| window.is_low(rows, keys)),
            [false, true, true]
        );
        for (settled, rows) in [(900, 400), (20, 20), (0, 16)] {
            tokio::time::advance(PERIOD).await;
            window.record(settled);
            assert_eq!(window.rows(), rows);
        }
    }

    #[test]
    fn slow_key_leaves_room_for_the_other_lanes_within_the_prefetch() {
        let window = Window::new(4, 1, 400);
        assert_eq!([window.room(100, 1), window.room(100, 4), window.room(399, 1)], [12, 0, 1]);
    }
}
