use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::direction::Direction;
use super::pattern::Pattern;

/// A fault that fires once when its condition is met. Dropping the handle leaves it armed.
#[derive(Clone, Debug)]
#[must_use = "check that the trigger fired, or the test may pass without the fault"]
pub struct Trigger {
    armed: Arc<Armed>,
}

impl Trigger {
    pub(super) const fn new(armed: Arc<Armed>) -> Self {
        Self { armed }
    }

    /// Waits until the fault has taken effect.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn fired(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.armed.fired.subscribe().wait_for(|fired| *fired).await;
    }

    /// Returns whether the fault has taken effect.
    #[must_use]
    pub fn has_fired(&self) -> bool {
        *self.armed.fired.borrow()
    }

    /// Cancels the trigger if it has not fired.
    pub fn disarm(&self) {
        self.armed.spent.store(true, Ordering::SeqCst);
    }
}

#[derive(Debug)]
pub(super) enum Condition {
    Bytes(u64),
    Before(Pattern),
    After(Pattern),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    Cut,
    SwallowAnswers,
}

#[derive(Debug)]
pub(super) struct Armed {
    direction: Direction,
    condition: Condition,
    reaction: Reaction,
    spent: AtomicBool,
    fired: watch::Sender<bool>,
}

impl Armed {
    pub(super) fn new(direction: Direction, condition: Condition, reaction: Reaction) -> Self {
        let spent = AtomicBool::new(false);
        Self { direction, condition, reaction, spent, fired: watch::Sender::new(false) }
    }

    pub(super) const fn reaction(&self) -> Reaction {
        self.reaction
    }

    /// Marks the fault as applied.
    pub(super) fn mark_fired(&self) {
        self.fired.send_replace(true);
    }

    fn is_spent(&self) -> bool {
        self.spent.load(Ordering::SeqCst)
    }

    /// Returns `true` to the first caller only.
    fn take(&self) -> bool {
        !self.spent.swap(true, Ordering::SeqCst)
    }

    fn reached(&self, track: &mut Track, newest: &[u8]) -> Option<usize> {
        match &self.condition {
            Condition::Bytes(n) => {
                let left = n.saturating_sub(track.passed);
                track.passed += newest.len() as u64;
                usize::try_from(left).ok().filter(|left| *left <= newest.len())
            }
            Condition::Before(pattern) => pattern.find(&mut track.earlier, newest).map(|found| found.start),
            Condition::After(pattern) => pattern.find(&mut track.earlier, newest).map(|found| found.end),
        }
    }
}

/// The progress of one direction of a connection towards one trigger.
#[derive(Debug, Default)]
struct Track {
    passed: u64,
    earlier: Vec<u8>,
}

/// A [`Track`] for each trigger, by trigger number.
#[derive(Debug, Default)]
pub(super) struct Tracks(HashMap<u64, Track>);

/// A trigger that fires at offset `at` of the latest read.
#[derive(Debug)]
pub(super) struct Hit {
    pub(super) at: usize,
    pub(super) trigger: Arc<Armed>,
}

/// The triggers of one proxy.
#[derive(Debug, Default)]
pub(super) struct Triggers {
    armed: Mutex<Vec<(u64, Arc<Armed>)>>,
    last_number: AtomicU64,
}

impl Triggers {
    pub(super) fn add(&self, trigger: Arc<Armed>) {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed);
        self.armed.lock().push((number, trigger));
    }

    /// Returns the triggers that fire within `newest`, in order, up to the first cut.
    pub(super) fn scan(&self, direction: Direction, tracks: &mut Tracks, newest: &[u8]) -> Vec<Hit> {
        let mut armed = self.armed.lock();
        armed.retain(|(_, trigger)| !trigger.is_spent());
        tracks.0.retain(|number, _| armed.iter().any(|(n, _)| n == number));
        let mut hits = Vec::new();
        for (number, trigger) in armed.iter().filter(|(_, trigger)| trigger.direction == direction) {
            let track = tracks.0.entry(*number).or_default();
            if let Some(at) = trigger.reached(track, newest) {
                hits.push(Hit { at, trigger: Arc::clone(trigger) });
            }
        }
        hits.sort_by_key(|hit| hit.at);
        take_to_first_cut(hits)
    }
}

fn take_to_first_cut(hits: Vec<Hit>) -> Vec<Hit> {
    let mut taken = Vec::new();
    for hit in hits {
        if !hit.trigger.take() {
            continue;
        }
        let last = hit.trigger.reaction() == Reaction::Cut;
        taken.push(hit);
        if last {
            break;
        }
    }
    taken
}
