//! The current batch size of a consumer: the configured maximum, or less while batches contend for locks.
//!
//! A handler failure after the batch lock timeout or longer also counts as contention, because its error may hide that timeout.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// After this long a batch starts no further handler and commits, so that it releases its locks.
pub(crate) const BATCH_BUDGET: Duration = Duration::from_millis(100);

/// Contention divides the size by this. Deadlocks stall every lane, so the size must fall in few steps.
const REDUCTION: usize = 8;

/// How long the size stays low after contention.
const HOLD: Duration = Duration::from_secs(5);

/// After that, the size doubles at this interval.
const STEP: Duration = Duration::from_secs(1);

/// If doubling the size multiplies the time per message by more than this, batches are waiting for each other, too briefly
/// for the lock timeout.
const SLOWDOWN: f64 = 1.25;

/// Shared by all lanes, because they contend with each other.
#[derive(Debug)]
pub(crate) struct BatchSize {
    max: usize,
    /// `None` at the maximum.
    reduced: Mutex<Option<Period>>,
}

/// A period at one reduced size.
#[derive(Debug)]
struct Period {
    size: usize,
    until: Instant,
    messages: u32,
    busy: Duration,
    /// The time per message at the previous, smaller size.
    previous: Option<Duration>,
}

impl Period {
    fn new(size: usize, length: Duration, previous: Option<Duration>) -> Self {
        Self {
            size: size.max(1),
            until: Instant::now() + length,
            messages: 0,
            busy: Duration::ZERO,
            previous,
        }
    }
}

impl BatchSize {
    pub(crate) const fn new(max: usize) -> Self {
        Self { max, reduced: Mutex::new(None) }
    }

    pub(crate) fn get(&self) -> usize {
        self.reduced.lock().as_ref().map_or(self.max, |period| period.size)
    }

    /// A transaction of this many messages conflicted or waited too long for a lock.
    pub(crate) fn contended(&self, messages: usize) {
        let mut reduced = self.reduced.lock();
        let size = reduced.as_ref().map_or(self.max, |period| period.size);
        // A batch above the current size began before the last reduction.
        if (2..=size).contains(&messages) {
            let period = reduced.insert(Period::new(messages / REDUCTION, HOLD, None));
            tracing::info!(
                from = size,
                to = period.size,
                "reduced the batch size because of lock contention"
            );
        }
    }

    /// A transaction of this many messages committed.
    pub(crate) fn committed(&self, messages: usize, took: Duration) {
        let mut reduced = self.reduced.lock();
        let Some(period) = reduced.as_mut() else { return };
        period.messages = period.messages.saturating_add(messages.try_into().unwrap_or(u32::MAX));
        period.busy += took;
        if Instant::now() < period.until {
            return;
        }
        let per_message = period.busy / period.messages.max(1);
        *reduced = if period.previous.is_some_and(|previous| per_message > previous.mul_f64(SLOWDOWN)) {
            Some(Period::new(period.size / 2, HOLD, None))
        } else {
            (period.size < self.max)
                .then(|| Period::new(self.max.min(period.size * 2), STEP, Some(per_message)))
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size after each second, when a batch of n messages takes `millis(n)`.
    async fn sizes(size: &BatchSize, seconds: usize, millis: fn(u64) -> u64) -> Vec<usize> {
        let mut sizes = Vec::new();
        for _ in 0..seconds {
            tokio::time::advance(Duration::from_secs(1)).await;
            size.committed(size.get(), Duration::from_millis(millis(size.get() as u64)));
            sizes.push(size.get());
        }
        sizes
    }

    #[tokio::test(start_paused = true)]
    async fn size_drops_on_contention_and_recovers_gradually() {
        let size = BatchSize::new(50);
        size.contended(50);
        size.contended(50);
        assert_eq!(size.get(), 6, "both sides of one deadlock count once");
        size.contended(6);
        assert_eq!(sizes(&size, 12, |n| 5 + n).await, [1, 1, 1, 1, 2, 4, 8, 16, 32, 50, 50, 50]);
    }

    #[tokio::test(start_paused = true)]
    async fn size_stays_low_while_larger_batches_are_slower() {
        let size = BatchSize::new(50);
        size.contended(2);
        assert_eq!(sizes(&size, 12, |n| n * n).await, [1, 1, 1, 1, 2, 1, 1, 1, 1, 1, 2, 1]);
    }

    #[test]
    fn conflict_of_one_message_is_not_caused_by_batching() {
        let size = BatchSize::new(50);
        size.contended(1);
        assert_eq!(size.get(), 50);
    }
}
