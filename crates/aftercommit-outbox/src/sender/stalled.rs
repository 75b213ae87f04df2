//! Tracks destinations that take no events while the broker is up: a missing topic, a full queue, or one that has lost its quorum.
//!
//! Their backlog, and each publish that takes the whole timeout, would delay the other destinations. So their events use a [separate
//! lane](crate::lane::stalled) until they recover.

use std::collections::HashMap;
use std::time::Duration;

use aftercommit_core::Destination;
use aftercommit_core::driver::inert;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::sender::outcome::PublishOutcome;
use crate::store::{Claimed, Place};

/// The CLI filters on this target.
const LOG_TARGET: &str = "aftercommit_outbox::silent";

const MAX_STALLED: usize = 100;

/// This many stalled routing keys stall their whole exchange or topic, because each event may have its own key.
const COLLAPSE_AT_KEYS: usize = 20;

/// A stall expires after this long without a publish: another relay may have sent its events, or they were discarded.
const EXPIRY: Duration = Duration::from_secs(300);

/// The same after a refusal. It is short, because one event that is backing off should not keep the separate lane polling.
const REFUSAL_EXPIRY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct StalledDestinations {
    places: Mutex<HashMap<Place, Stall>>,
    changed: Notify,
}

struct Stall {
    expires_at: Instant,
    /// How many publishes to it are in flight.
    waiting: usize,
    /// Refusals are logged with their events instead.
    is_unresponsive: bool,
    is_logged: bool,
}

impl Stall {
    fn log_recovery(&self, place: &Place) {
        if self.is_logged {
            tracing::info!(target: LOG_TARGET, destination = %inert(&place), "destination is responding again");
        }
    }
}

impl StalledDestinations {
    pub(crate) fn all(&self) -> Vec<Place> {
        let mut places = self.places.lock();
        places.retain(|_, stall| stall.waiting > 0 || Instant::now() < stall.expires_at);
        places.keys().cloned().collect()
    }

    /// Logs the new stalls. Call only when the broker itself is known to be reachable.
    pub(crate) fn log_new(&self) {
        for (place, stall) in
            self.places.lock().iter_mut().filter(|(_, stall)| stall.is_unresponsive && !stall.is_logged)
        {
            stall.is_logged = true;
            tracing::info!(target: LOG_TARGET, destination = %inert(&place), "destination is unresponsive; publishing its events separately until it recovers");
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.places.lock().is_empty()
    }

    pub(crate) fn contains(&self, destination: &Destination) -> bool {
        self.places.lock().keys().any(|place| place.covers(destination))
    }

    /// Waits until a destination is stalled. Cancel safe.
    pub(crate) async fn any(&self) {
        while self.is_empty() {
            self.changed.notified().await;
        }
    }

    /// Marks a destination as stalled and registers a publish that is waiting for it.
    pub(crate) fn wait_for<'a>(&'a self, destination: &'a Destination) -> Waiting<'a> {
        self.update(destination, |stall| {
            stall.waiting += 1;
            stall.is_unresponsive = true;
        });
        Waiting { stalled: self, destination }
    }

    /// Marks a destination as stalled because it has refused an event that it may accept later.
    pub(crate) fn refused(&self, destination: &Destination) {
        self.update(destination, |stall| {
            stall.expires_at = stall.expires_at.max(Instant::now() + REFUSAL_EXPIRY)
        });
    }

    /// Changes the stall that covers a destination, which is added if necessary.
    fn update(&self, destination: &Destination, change: impl FnOnce(&mut Stall)) {
        let mut places = self.places.lock();
        if let Some((_, stall)) = places.iter_mut().find(|(place, _)| place.covers(destination)) {
            return change(stall);
        }
        let has_same_name = |place: &Place| matches!(place, Place::One(one) if one.name == destination.name);
        let mut place = Place::One(destination.clone());
        let mut stall =
            Stall { expires_at: Instant::now(), waiting: 0, is_unresponsive: false, is_logged: false };
        // The default exchange is never collapsed, because each routing key names a different queue.
        if !destination.name.is_empty()
            && places.keys().filter(|place| has_same_name(place)).count() + 1 >= COLLAPSE_AT_KEYS
        {
            place = Place::Named(destination.name.clone());
            stall.waiting =
                places.extract_if(|place, _| has_same_name(place)).map(|(_, one)| one.waiting).sum();
        }
        if places.len() < MAX_STALLED {
            change(&mut stall);
            places.insert(place, stall);
            self.changed.notify_one();
        }
    }

    /// Returns all destinations to the normal lanes.
    pub(crate) fn clear(&self) {
        self.places.lock().clear();
    }

    /// Removes the destinations that gave each of these events a final result, and have no other publish in flight.
    pub(crate) fn remove_recovered(&self, events: &[Claimed], outcomes: &[PublishOutcome]) {
        self.places.lock().retain(|place, stall| {
            let was_sent_here = |outcome: &&PublishOutcome| {
                outcome.is_sent() && place.covers(&events[outcome.index].destination)
            };
            let mut outcomes = outcomes.iter().filter(was_sent_here).peekable();
            let has_recovered =
                stall.waiting == 0 && outcomes.peek().is_some() && outcomes.all(PublishOutcome::is_final);
            if has_recovered {
                stall.log_recovery(place);
            }
            !has_recovered
        });
    }
}

/// A slow publish to a stalled destination.
pub(crate) struct Waiting<'a> {
    stalled: &'a StalledDestinations,
    destination: &'a Destination,
}

impl Waiting<'_> {
    pub(crate) fn end(self, is_answered: bool) {
        self.stalled.places.lock().retain(|place, stall| {
            // The stall may have been cleared and recorded again, hence the saturating subtraction.
            if !place.covers(self.destination) {
                return true;
            }
            stall.waiting = stall.waiting.saturating_sub(1);
            stall.expires_at = Instant::now() + EXPIRY;
            let was_slow = is_answered && stall.waiting == 0;
            if was_slow {
                stall.log_recovery(place);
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
    async fn stall_ends_when_every_event_has_a_response_or_it_expires() {
        let stalled = StalledDestinations::default();
        let destination = Destination::new("orders");
        let events: Vec<_> = ["1", "2"]
            .map(|id| Claimed::new(id, destination.clone(), Message::new("{}")))
            .into_iter()
            .collect();
        let waiting = stalled.wait_for(&destination);
        stalled.remove_recovered(&events, &[PublishOutcome::answered(0)]);
        assert!(stalled.contains(&destination), "another event has no response");
        waiting.end(false);
        stalled.remove_recovered(&events, &[PublishOutcome::answered(0), PublishOutcome::unanswered(1)]);
        assert!(stalled.contains(&destination));
        stalled.remove_recovered(&events, &[PublishOutcome::answered(0), PublishOutcome::not_sent(1)]);
        assert!(stalled.is_empty());
        stalled.wait_for(&destination).end(true);
        assert!(stalled.is_empty(), "the destination was only slow");
        let waiting = stalled.wait_for(&destination);
        tokio::time::advance(EXPIRY).await;
        assert_eq!(stalled.all(), [Place::One(destination.clone())]);
        waiting.end(false);
        tokio::time::advance(EXPIRY / 2).await;
        assert_eq!(stalled.all(), [Place::One(destination)]);
        tokio::time::advance(EXPIRY / 2).await;
        assert!(stalled.all().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn many_stalled_routing_keys_stall_the_whole_name() {
        let stalled = StalledDestinations::default();
        let other = Destination::new("payments").with_routing_key("1");
        let keys: Vec<_> = (0..COLLAPSE_AT_KEYS)
            .map(|key| Destination::new("orders").with_routing_key(key.to_string()))
            .collect();
        let mut waiting: Vec<_> = keys.iter().map(|key| stalled.wait_for(key)).collect();
        assert_eq!(stalled.all(), [Place::Named("orders".to_owned())]);
        assert!(!stalled.contains(&other));
        let last = waiting.pop().unwrap();
        waiting.into_iter().for_each(|one| one.end(true));
        assert!(stalled.contains(&keys[0]), "one event has no response");
        last.end(true);
        assert!(stalled.is_empty());
    }
}
