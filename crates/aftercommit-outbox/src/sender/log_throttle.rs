//! What the log says of destinations that refuse events: at once, and then not with each event.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::store::Claimed;

/// How often it is said while it goes on.
const EVERY: Duration = Duration::from_secs(300);

/// The most destinations that are remembered: whoever writes events names them.
const MOST: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Notices(Mutex<HashMap<String, Instant>>);

impl Notices {
    /// Says that an event was refused and is sent again.
    pub(crate) fn refused(&self, event: &Claimed, error: &str) {
        let (id, destination) = (&event.id, &event.destination);
        // The default exchange has no name, and each key is a queue of its own.
        let place = if destination.name.is_empty() { &destination.routing_key } else { &destination.name };
        if self.is_due(place) {
            tracing::warn!(id, %destination, error, "events are refused; they are sent again until they leave or have failed");
        } else {
            tracing::debug!(id, %destination, error, "an event was refused; it is sent again");
        }
    }

    fn is_due(&self, place: &str) -> bool {
        let mut said = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        said.retain(|_, at| at.elapsed() < EVERY);
        if said.len() >= MOST || said.contains_key(place) {
            return false;
        }
        said.insert(place.to_owned(), Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_destination_is_named_at_once_and_then_now_and_again() {
        let notices = Notices::default();
        assert!(notices.is_due("orders") && notices.is_due("audit"));
        assert!(!notices.is_due("orders"));
        tokio::time::advance(EVERY).await;
        assert!(notices.is_due("orders") && !notices.is_due("orders"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_destination_for_each_event_fills_neither_log_nor_memory() {
        let notices = Notices::default();
        assert_eq!((0..10_000).filter(|number| notices.is_due(&number.to_string())).count(), MOST);
    }
}
