//! What the log says of destinations that refuse events: at once, and then not with each event.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::store::Claimed;

/// How often it is said while it goes on.
const WARN_INTERVAL: Duration = Duration::from_secs(300);

/// The most destinations that are remembered: whoever writes events names them.
const MAX_DESTINATIONS: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Mutex<HashMap<String, Instant>>);

impl LogThrottle {
    /// Says that an event was refused and is sent again.
    pub(crate) fn log_refusal(&self, event: &Claimed, error: &str) {
        let (id, destination) = (&event.id, &event.destination);
        // The default exchange has no name, and each key is a queue of its own.
        let name = if destination.name.is_empty() { &destination.routing_key } else { &destination.name };
        if self.is_due(name) {
            tracing::warn!(id, %destination, error, "events are refused; they are sent again until they leave or have failed");
        } else {
            tracing::debug!(id, %destination, error, "an event was refused; it is sent again");
        }
    }

    fn is_due(&self, name: &str) -> bool {
        let mut last_warned = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last_warned.retain(|_, at| at.elapsed() < WARN_INTERVAL);
        if last_warned.len() >= MAX_DESTINATIONS || last_warned.contains_key(name) {
            return false;
        }
        last_warned.insert(name.to_owned(), Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_destination_warns_once_per_interval() {
        let throttle = LogThrottle::default();
        assert!(throttle.is_due("orders") && throttle.is_due("audit"));
        assert!(!throttle.is_due("orders"));
        tokio::time::advance(WARN_INTERVAL).await;
        assert!(throttle.is_due("orders") && !throttle.is_due("orders"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_destination_for_each_event_fills_neither_log_nor_memory() {
        let throttle = LogThrottle::default();
        assert_eq!(
            (0..10_000).filter(|number| throttle.is_due(&number.to_string())).count(),
            MAX_DESTINATIONS
        );
    }
}
