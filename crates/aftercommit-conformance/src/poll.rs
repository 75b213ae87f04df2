//! Paces a loop that polls a broker or database.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// A query of a real server costs milliseconds of CPU on both sides. At a fixed short interval, the tests that wait take
/// the CPU from the work they wait for.
const PAUSE_PER_QUERY: u32 = 9;
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Pauses in proportion to how long the last query took. Create it just before the first query.
#[derive(Debug)]
#[non_exhaustive]
pub struct Pacer {
    query_started: Instant,
}

impl Pacer {
    /// Starts timing the first query.
    #[must_use]
    pub fn start() -> Self {
        Self { query_started: Instant::now() }
    }

    /// Waits until the next query is due: between 5 and 250 ms.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn pause(&mut self) {
        sleep((self.query_started.elapsed() * PAUSE_PER_QUERY).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        self.query_started = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn interval_scales_with_the_last_query_within_bounds() {
        let mut pacer = Pacer::start();
        for (query, pause) in [(10, 90), (1000, 250), (0, 5)] {
            tokio::time::advance(Duration::from_millis(query)).await;
            let before = Instant::now();
            pacer.pause().await;
            assert_eq!(before.elapsed(), Duration::from_millis(pause));
        }
    }
}
