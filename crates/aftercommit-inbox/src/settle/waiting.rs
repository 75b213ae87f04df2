//! Messages that wait for their next attempt in the client, where each takes a place of the prefetch.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::{Capabilities, Delay};
use tokio::time::Instant;

use crate::dispatch::Dispatch;

/// Counts them, to say so when they have taken all places and nothing else can come. Clones count together.
#[derive(Clone, Debug)]
pub(crate) struct Waiting(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    prefetch: usize,
    /// Whether the source holds in the client what is given back for later. What the broker keeps takes no place.
    is_held_in_client: bool,
    due: Mutex<Vec<Instant>>,
    /// Where those of blocked keys stand in line.
    dispatch: Arc<Dispatch>,
}

impl Waiting {
    pub(crate) fn new(capabilities: &Capabilities, dispatch: Arc<Dispatch>) -> Self {
        let is_held_in_client = matches!(capabilities.delay, Delay::Held { .. });
        Self(Arc::new(Shared {
            prefetch: capabilities.prefetch,
            is_held_in_client,
            due: Mutex::default(),
            dispatch,
        }))
    }

    pub(crate) fn released(&self, delay: Duration) {
        if self.0.is_held_in_client {
            let (mut due, now) = (self.due(), Instant::now());
            // Where nobody asks for complaints and nothing says that it comes again, they would pile up.
            due.retain(|due| *due > now);
            due.push(now + delay);
        }
    }

    /// A delivery came that had been handed out before: one of those that wait, most likely, early perhaps because the
    /// connection was lost.
    pub(crate) fn redelivered(&self) {
        let mut due = self.due();
        if let Some((first, _)) = due.iter().enumerate().min_by_key(|(_, due)| **due) {
            due.swap_remove(first);
        }
    }

    /// Whether a key is blocked, or a message will wait in the client for longer than `time`.
    pub(crate) fn is_long(&self, time: Duration) -> bool {
        let limit = Instant::now() + time;
        self.0.dispatch.blocked_deliveries().0 > 0 || self.due().iter().any(|due| *due > limit)
    }

    /// What there is to say, if they take all places.
    pub(crate) fn full_reason(&self) -> Option<String> {
        let (prefetch, now) = (self.0.prefetch, Instant::now());
        let (blocked_deliveries, next_key) = self.0.dispatch.blocked_deliveries();
        let mut due = self.due();
        due.retain(|due| *due > now);
        if due.len() + blocked_deliveries < prefetch {
            return None;
        }
        let behind = if blocked_deliveries > 0 { ", and by those behind them of the same keys" } else { "" };
        let next = due.iter().copied().chain(next_key).min().map(|next| {
            let seconds = next.saturating_duration_since(now).as_secs() + 1;
            format!(", the next one for {seconds} s more")
        });
        let next = next.unwrap_or_default();
        Some(format!(
            "all {prefetch} places of the prefetch are taken by messages that wait for their next attempt{behind}{next}; \
             nothing else can come"
        ))
    }

    fn due(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.due.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn waiting(delay: Delay) -> Waiting {
        let mut capabilities = Capabilities::new("any", 2);
        capabilities.delay = delay;
        Waiting::new(&capabilities, Arc::new(Dispatch::new(1)))
    }

    #[tokio::test(start_paused = true)]
    async fn it_complains_while_they_take_all_places() {
        let waiting = waiting(Delay::Held { longest: MINUTE });
        waiting.released(MINUTE);
        assert_eq!(waiting.full_reason(), None);
        waiting.released(MINUTE / 2);
        let reason = waiting.full_reason().unwrap();
        assert!(reason.starts_with("all 2 places") && reason.contains("31 s"), "{reason}");
        waiting.redelivered();
        assert_eq!(waiting.full_reason(), None, "one of them is back");
        waiting.released(MINUTE / 2);
        tokio::time::advance(MINUTE / 2).await;
        assert_eq!(waiting.full_reason(), None, "one of them is due");
    }

    #[tokio::test(start_paused = true)]
    async fn what_the_broker_keeps_takes_no_place() {
        let waiting = waiting(Delay::Native { longest: MINUTE });
        (0..5).for_each(|_| waiting.released(MINUTE));
        waiting.redelivered();
        assert_eq!(waiting.full_reason(), None);
    }
}
