//! Rate-limits the warnings about refused events, per destination.

use std::collections::HashMap;
use std::time::Duration;

use aftercommit_core::driver::inert;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::store::Claimed;

const WARN_INTERVAL: Duration = Duration::from_secs(300);

/// Bounds memory, because producers choose the destination names.
const MAX_DESTINATIONS: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Mutex<HashMap<String, Instant>>);

impl LogThrottle {
    pub(crate) fn log_refusal(&self, event: &Claimed, error: &str) {
        let id = &event.id;
        let destination = &event.destination;
        // On the default exchange, the routing key names the queue.
        let name = if destination.name.is_empty() { &destination.routing_key } else { &destination.name };
        if self.is_due(name) {
            tracing::warn!(id, destination = %inert(&destination), error, "events are refused; retrying with backoff");
        } else {
            tracing::debug!(id, destination = %inert(&destination), error, "event refused; retrying with backoff");
        }
    }

    fn is_due(&self, name: &str) -> bool {
        let mut last_warned = self.0.lock();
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
    async fn warnings_are_bounded_for_any_number_of_destinations() {
        let throttle = LogThrottle::default();
        let warnings = (0..10_000).filter(|number| throttle.is_due(&number.to_string())).count();
        assert_eq!(warnings, MAX_DESTINATIONS);
    }
}
