//! How much of the outbox a lane looks at.
//!
//! A search reads all that is due, also what must wait behind an event that is stuck. Where that is much a search takes long,
//! and mostly for nothing. So after one in vain the next ones look at what has become due since then, and at the whole for
//! a tenth of the time: what was committed late, held by a relay that died, or waited for an event that has left meanwhile, is
//! found by that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Of the time, one part in so many may go into looking at the whole.
const SHARE: u32 = 10;

/// The longest that the whole is not looked at.
const LONGEST: Duration = Duration::from_secs(30);

/// Events are due since their transaction began, and are seen when it has committed.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);

/// Tells all lanes that something may be claimed that was due before.
#[derive(Clone, Default)]
pub(crate) struct Again(Arc<AtomicU64>);

impl Again {
    pub(crate) fn tell(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// What a lane's searches have found.
#[derive(Default)]
pub(crate) struct Search {
    /// When the whole was last looked at in vain, and how long that took.
    in_vain: Option<(Instant, Duration)>,
    pub(crate) again: Again,
    /// How often it was told at the last search.
    told: u64,
}

impl Search {
    pub(crate) fn new(again: Again) -> Self {
        Self { again, ..Self::default() }
    }

    /// Since when the events must have been due that are looked at now; `None`: all.
    pub(crate) fn newer_than(&mut self) -> Option<Duration> {
        let told = self.again.0.load(Ordering::Relaxed);
        if told != self.told {
            self.told = told;
            self.in_vain = None;
        }
        let (begun, took) = self.in_vain?;
        let age = begun.elapsed();
        (age < (took * SHARE).min(LONGEST)).then(|| age + COMMITTED_WITHIN)
    }

    /// Notes a search of the whole.
    pub(crate) fn learn(&mut self, begun: Instant, has_found: bool) {
        self.in_vain = (!has_found).then(|| (begun, begun.elapsed()));
    }

    /// Others are wanted than before.
    pub(crate) fn begin_again(&mut self) {
        self.in_vain = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_whole_is_looked_at_for_a_tenth_of_the_time() {
        let again = Again::default();
        let (mut search, second) = (Search::new(again.clone()), Duration::from_secs(1));
        assert_eq!(search.newer_than(), None, "nothing is known");
        let begun = Instant::now();
        tokio::time::advance(second).await;
        search.learn(begun, true);
        assert_eq!(search.newer_than(), None, "there may be more");
        search.learn(begun, false);
        tokio::time::advance(8 * second).await;
        assert_eq!(search.newer_than(), Some(9 * second + COMMITTED_WITHIN));
        tokio::time::advance(second).await;
        assert_eq!(search.newer_than(), None);
        search.learn(Instant::now() - second, false);
        assert!(search.newer_than().is_some());
        search.begin_again();
        assert_eq!(search.newer_than(), None, "others are wanted");
        search.learn(Instant::now() - second, false);
        assert!(search.newer_than().is_some());
        again.tell();
        assert_eq!(search.newer_than(), None, "something old is due again");
    }

    #[tokio::test(start_paused = true)]
    async fn however_long_it_takes_the_whole_is_looked_at_again() {
        let mut search = Search::default();
        let begun = Instant::now();
        tokio::time::advance(LONGEST / 2).await;
        search.learn(begun, false);
        assert!(search.newer_than().is_some());
        tokio::time::advance(LONGEST / 2).await;
        assert_eq!(search.newer_than(), None);
    }
}
