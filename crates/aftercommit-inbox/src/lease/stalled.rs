//! Retries the completion of a successful call. The lane keeps the lease and the result, because a redelivery would repeat the call.

use std::time::Duration;

use aftercommit_core::driver::Next;
use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{RetryPolicy, Signal};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::backoff::outage_backoff;
use crate::job::Failed;

/// However short the retry delays are, a completion outlasts a lock or a deploy of this length.
const MIN_RETRY_TIME: Duration = Duration::from_mins(1);

/// The completions of one run's lanes.
pub(crate) struct Completions {
    lanes: usize,
    retry: RetryPolicy,
    state: Mutex<State>,
    /// Down while failing completions occupy most lanes.
    pub(crate) signal: Signal,
}

#[derive(Default)]
struct State {
    committed: u64,
    stalled: usize,
    abandoned_at: Option<Instant>,
}

/// A completion that has failed.
pub(crate) struct Stalled {
    since: Instant,
    failures: u32,
    /// The number of commits at its first and at its previous failure.
    committed: [u64; 2],
}

impl Completions {
    pub(crate) fn new(lanes: usize, retry: &RetryPolicy) -> Self {
        let signal = Signal::up("lease completion");
        Self { lanes, retry: retry.clone(), state: Mutex::default(), signal }
    }

    /// Returns the backoff before the next try, or `None` to dead-letter the message.
    pub(crate) fn after_failure(&self, stalled: &mut Option<Stalled>, failed: &Failed) -> Option<Duration> {
        let mut state = self.state.lock();
        state.stalled += usize::from(stalled.is_none());
        let stalled = stalled.get_or_insert_with(|| Stalled {
            since: Instant::now(),
            failures: 0,
            committed: [state.committed; 2],
        });
        stalled.failures = stalled.failures.saturating_add(1);
        // Another one committed before this try began, so the cause is this message and not the table.
        let is_own_fault =
            std::mem::replace(&mut stalled.committed[1], state.committed) > stalled.committed[0];
        let is_crowded = state.stalled * 2 > self.lanes;
        if is_crowded {
            self.signal.set_down(readable(&failed.error, MAX_ERROR));
        }
        let is_retried = |failures| self.retry.next(failed.class, failures) != Next::Exhausted;
        if !failed.class.is_retryable() && !is_retried(1) {
            return None;
        }
        let is_overdue = |since: Instant| since.elapsed() >= self.retry.longest().max(MIN_RETRY_TIME);
        let is_over = if is_own_fault {
            is_crowded || is_overdue(stalled.since)
        } else {
            // One free lane is enough to find out whether other messages complete.
            is_overdue(stalled.since) && state.abandoned_at.is_none_or(is_overdue)
        };
        if is_over && !is_retried(stalled.failures) {
            state.abandoned_at = Some(Instant::now());
            return None;
        }
        Some(outage_backoff(stalled.failures - 1))
    }

    pub(crate) fn finish(&self, stalled: &mut Option<Stalled>, is_committed: bool) {
        let mut state = self.state.lock();
        state.committed += u64::from(is_committed);
        if stalled.take().is_some() {
            state.stalled -= 1;
            if state.stalled * 2 <= self.lanes {
                self.signal.set_up();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Returns the minutes until a completion that always fails is abandoned.
    async fn fail(completions: &Completions, others_commit: bool) -> u64 {
        let start = Instant::now();
        let mut stalled = None;
        while let Some(backoff) = completions.after_failure(&mut stalled, &Failed::transient("no such table"))
        {
            completions.finish(&mut None, others_commit);
            sleep(backoff).await;
        }
        completions.finish(&mut stalled, false);
        start.elapsed().as_secs() / 60
    }

    async fn abandoned_after(others_commit: bool) -> Vec<u64> {
        let completions = Completions::new(4, &RetryPolicy::new([Duration::from_mins(10)]).unwrap());
        let mut minutes = join_all((0..3).map(|_| fail(&completions, others_commit))).await;
        minutes.sort_unstable();
        assert!(completions.signal.is_up());
        minutes
    }

    #[tokio::test(start_paused = true)]
    async fn broken_table_abandons_one_completion_per_retry_period() {
        assert_eq!(abandoned_after(false).await, [10, 20, 30]);
    }

    #[tokio::test(start_paused = true)]
    async fn bad_completions_keep_at_most_half_of_the_lanes() {
        assert_eq!(abandoned_after(true).await, [0, 10, 10]);
    }
}
