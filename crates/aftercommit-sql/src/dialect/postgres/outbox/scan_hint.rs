//! How far a claim looks.
//!
//! Events leave from the front of the index on what is due, and their entries stay there until a vacuum takes them, which a
//! transaction that somebody holds open puts off for as long as it lasts. Events that wait behind a stuck one of their
//! aggregate are there as well. A claim that always begins at the front reads all of them each time. So after a claim that
//! found some the next one looks behind its place only. The whole is looked at whenever that finds nothing. It is looked at
//! anyway, as long as that takes no more than a tenth of the time longer: what commits late, became due again, or waited for
//! an event of its aggregate that has left meanwhile, is found by that.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use time::OffsetDateTime;

/// When an event was due, and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(pub(super) OffsetDateTime, pub(super) i64);

/// Of the time, one part in so many may be lost by looking at the whole.
const SHARE: u32 = 10;

/// The longest that the whole is not looked at.
const LONGEST: Duration = Duration::from_secs(30);

/// What the last claims have found. A hint: claims are right whatever it says.
#[derive(Default)]
pub(super) struct Reach(Mutex<State>);

#[derive(Clone, Copy, Default)]
struct State {
    /// The last place of the last claim, if that found anything.
    last: Option<Place>,
    /// When the whole was last looked at, and how long that took.
    whole: Option<(Instant, Duration)>,
    /// How long the last look behind a place took, if there was one since then.
    nearby: Option<Duration>,
}

impl Reach {
    /// Behind which place to look first, if not at the whole.
    pub(super) fn near(&self) -> Option<Place> {
        let mut state = self.state();
        let last = state.last?;
        let (at, whole) = state.whole?;
        // Most of the time may go into what both have in common, such as the way to the server.
        let rest = |nearby| (whole.saturating_sub(nearby) * SHARE).min(LONGEST);
        if state.nearby.is_none_or(|nearby| at.elapsed() < rest(nearby)) {
            return Some(last);
        }
        // Other lanes look nearby meanwhile.
        (state.whole, state.nearby) = (Some((Instant::now(), whole)), None);
        None
    }

    pub(super) fn learn(&self, whole: bool, last: Option<Place>, took: Duration) {
        let mut state = self.state();
        state.last = last;
        if whole {
            (state.whole, state.nearby) = (Some((Instant::now(), took)), None);
        } else {
            state.nearby = Some(took);
        }
    }

    /// Something is due again that was passed over.
    pub(super) fn begin_again(&self) {
        self.state().last = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place = Place(OffsetDateTime::UNIX_EPOCH, 7);
    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn after_a_claim_the_next_looks_nearby() {
        let reach = Reach::default();
        assert_eq!(reach.near(), None, "nothing is known");
        reach.learn(true, Some(PLACE), HOUR);
        assert_eq!(reach.near(), Some(PLACE));
        reach.learn(false, None, Duration::ZERO);
        assert_eq!(reach.near(), None, "nothing more is nearby");
        reach.learn(false, Some(PLACE), Duration::ZERO);
        assert_eq!(reach.near(), Some(PLACE), "the whole takes an hour");
        reach.begin_again();
        assert_eq!(reach.near(), None, "something is due again before that place");
    }

    #[test]
    fn where_the_whole_takes_no_longer_it_is_looked_at_every_other_time() {
        let reach = Reach::default();
        for _ in 0..2 {
            reach.learn(true, Some(PLACE), HOUR);
            assert_eq!(reach.near(), Some(PLACE));
            reach.learn(false, Some(PLACE), HOUR);
            assert_eq!(reach.near(), None);
        }
    }
}
