//! Destinations that are silent while the broker is there, such as a queue that has lost the majority of its nodes.
//!
//! Each publish there takes its whole deadline, and a way to the broker full of those is closed for others. So the events for
//! such a destination go on a [siding](crate::lane::stalled) until it answers.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::Destination;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::sender::outcome::Said;
use crate::store::{Claimed, Place};

/// The CLI filters on this target.
const LOG_TARGET: &str = "aftercommit_outbox::silent";

/// The most that are remembered.
const MOST: usize = 100;

/// Where so many routing keys of a name are silent all of them are: each event may have one of its own.
const KEYS: usize = 20;

/// How long one is remembered after its last silence. Its events may have left by another relay, or be discarded.
const REMEMBERED: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct Silent {
    places: Mutex<HashMap<Place, Silence>>,
    changed: Notify,
}

struct Silence {
    last: Instant,
    /// How many wait for an answer from there.
    waiting: usize,
    /// Whether the log has it.
    is_told: bool,
}

impl Silence {
    fn end(&self, place: &Place) {
        if self.is_told {
            tracing::info!(target: LOG_TARGET, destination = %place, "it answers again");
        }
    }
}

impl Silent {
    pub(crate) fn all(&self) -> Vec<Place> {
        let mut places = self.places();
        places.retain(|_, silence| silence.waiting > 0 || silence.last.elapsed() < REMEMBERED);
        places.keys().cloned().collect()
    }

    /// Has the log say which are new. For who has found that the broker is there.
    pub(crate) fn tell(&self) {
        for (place, silence) in self.places().iter_mut().filter(|(_, silence)| !silence.is_told) {
            silence.is_told = true;
            tracing::info!(target: LOG_TARGET, destination = %place, "it gives no answer; its events are sent apart from all others until it does");
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.places().is_empty()
    }

    pub(crate) fn has(&self, destination: &Destination) -> bool {
        self.places().keys().any(|place| place.covers(destination))
    }

    /// Waits until there is one.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(crate) async fn any(&self) {
        while self.is_empty() {
            self.changed.notified().await;
        }
    }

    /// Notes that one gives no answer, and that somebody waits for it until that ends.
    pub(crate) fn wait_for<'a>(&'a self, destination: &'a Destination) -> Waiting<'a> {
        let mut places = self.places();
        if let Some((_, silence)) = places.iter_mut().find(|(place, _)| place.covers(destination)) {
            silence.waiting += 1;
            return Waiting { silent: self, destination };
        }
        let is_alike = |place: &Place| matches!(place, Place::One(one) if one.name == destination.name);
        let (mut place, mut waiting) = (Place::One(destination.clone()), 1);
        // The empty one is the default exchange, where each key is a queue of its own.
        if !destination.name.is_empty() && places.keys().filter(|place| is_alike(place)).count() + 1 >= KEYS {
            place = Place::Named(destination.name.clone());
            waiting +=
                places.extract_if(|place, _| is_alike(place)).map(|(_, one)| one.waiting).sum::<usize>();
        }
        if places.len() < MOST {
            places.insert(place, Silence { last: Instant::now(), waiting, is_told: false });
            self.changed.notify_one();
        }
        Waiting { silent: self, destination }
    }

    /// Has all of them sent with the others again.
    pub(crate) fn forget(&self) {
        self.places().clear();
    }

    /// Takes out those that have answered each event, these and all others.
    pub(crate) fn learn(&self, events: &[Claimed], answers: &[Said]) {
        self.places().retain(|place, silence| {
            let is_from_there =
                |said: &&Said| said.is_sent() && place.covers(&events[said.place].destination);
            let mut answers = answers.iter().filter(is_from_there).peekable();
            let is_back = silence.waiting == 0 && answers.peek().is_some() && answers.all(Said::is_answered);
            if is_back {
                silence.end(place);
            }
            !is_back
        });
    }

    fn places(&self) -> MutexGuard<'_, HashMap<Place, Silence>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Somebody waits for an answer.
pub(crate) struct Waiting<'a> {
    silent: &'a Silent,
    destination: &'a Destination,
}

impl Waiting<'_> {
    pub(crate) fn end(self, is_answered: bool) {
        self.silent.places().retain(|place, silence| {
            // It may have been forgotten, and noted again by somebody else.
            if !place.covers(self.destination) {
                return true;
            }
            silence.waiting = silence.waiting.saturating_sub(1);
            silence.last = Instant::now();
            let was_slow = is_answered && silence.waiting == 0;
            if was_slow {
                silence.end(place);
            }
            !was_slow
        });
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::Message;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_is_silent_until_it_answers_each_event_or_nothing_was_heard_of_it_for_long() {
        let (silent, place) = (Silent::default(), Destination::new("orders"));
        let events: Vec<_> =
            ["1", "2"].map(|id| Claimed::new(id, place.clone(), Message::new("{}"))).into_iter().collect();
        let waiting = silent.wait_for(&place);
        silent.learn(&events, &[Said::answered(0)]);
        assert!(silent.has(&place), "another event has no answer");
        waiting.end(false);
        silent.learn(&events, &[Said::answered(0), Said::unanswered(1)]);
        assert!(silent.has(&place));
        silent.learn(&events, &[Said::answered(0), Said::nothing(1)]);
        assert!(silent.is_empty());
        silent.wait_for(&place).end(true);
        assert!(silent.is_empty(), "it was slow");
        let waiting = silent.wait_for(&place);
        tokio::time::advance(REMEMBERED).await;
        assert_eq!(silent.all(), [Place::One(place.clone())]);
        waiting.end(false);
        tokio::time::advance(REMEMBERED / 2).await;
        assert_eq!(silent.all(), [Place::One(place)]);
        tokio::time::advance(REMEMBERED / 2).await;
        assert!(silent.all().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn where_many_routing_keys_are_silent_all_of_that_name_are() {
        let (silent, other) = (Silent::default(), Destination::new("payments").with_routing_key("1"));
        let keys: Vec<_> =
            (0..KEYS).map(|key| Destination::new("orders").with_routing_key(key.to_string())).collect();
        let mut waiting: Vec<_> = keys.iter().map(|key| silent.wait_for(key)).collect();
        assert_eq!(silent.all(), [Place::Named("orders".to_owned())]);
        assert!(!silent.has(&other));
        let last = waiting.pop().unwrap();
        waiting.into_iter().for_each(|one| one.end(true));
        assert!(silent.has(&keys[0]), "one has no answer");
        last.end(true);
        assert!(silent.is_empty());
    }
}
