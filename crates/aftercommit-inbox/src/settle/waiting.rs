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
    places: usize,
    /// Whether the source holds in the client what is given back for later. What the broker keeps takes no place.
    holds: bool,
    due: Mutex<Vec<Instant>>,
    /// Where those of blocked keys stand in line.
    dispatch: Arc<Dispatch>,
}

impl Waiting {
    pub(crate) fn new(capabilities: &Capabilities, dispatch: Arc<Dispatch>) -> Self {
        let holds = matches!(capabilities.delay, Delay::Held { .. });
        Self(Arc::new(Shared { places: capabilities.prefetch, holds, due: Mutex::default(), dispatch }))
    }

    pub(crate) fn given_back(&self, delay: Duration) {
        if self.0.holds {
            let (mut due, now) = (self.due(), Instant::now());
            // Where nobody asks for complaints and nothing says that it comes again, they would pile up.
            due.retain(|due| *due > now);
            due.push(now + delay);
        }
    }

    /// A delivery came that had been handed out before: one of those that wait, most likely, early perhaps because the
    /// connection was lost.
    pub(crate) fn came_again(&self) {
        let mut due = self.due();
        if let Some((first, _)) = due.iter().enumerate().min_by_key(|(_, due)| **due) {
            due.swap_remove(first);
        }
    }

    /// Whether a key is blocked, or a message will wait in the client for longer than `time`.
    pub(crate) fn is_long(&self, time: Duration) -> bool {
        let limit = Instant::now() + time;
        self.0.dispatch.in_line().0 > 0 || self.due().iter().any(|due| *due > limit)
    }

    /// What there is to say, if they take all places.
    pub(crate) fn complaint(&self) -> Option<String> {
        let (places, now) = (self.0.places, Instant::now());
        let (in_line, next_key) = self.0.dispatch.in_line();
        let mut due = self.due();
        due.retain(|due| *due > now);
        if due.len() + in_line < places {
            return None;
        }
        let who = if in_line > 0 { ", and by those behind them of the same keys" } else { "" };
        let next = due.iter().copied().chain(next_key).min().map(|next| {
            let seconds = next.saturating_duration_since(now).as_secs() + 1;
            format!(", the next one for {seconds} s more")
        });
        let next = next.unwrap_or_default();
        Some(format!(
            "all {places} places of the prefetch are taken by messages that wait for their next attempt{who}{next}; \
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
        waiting.given_back(MINUTE);
        assert_eq!(waiting.complaint(), None);
        waiting.given_back(MINUTE / 2);
        let says = waiting.complaint().unwrap();
        assert!(says.starts_with("all 2 places") && says.contains("31 s"), "{says}");
        waiting.came_again();
        assert_eq!(waiting.complaint(), None, "one of them is back");
        waiting.given_back(MINUTE / 2);
        tokio::time::advance(MINUTE / 2).await;
        assert_eq!(waiting.complaint(), None, "one of them is due");
    }

    #[tokio::test(start_paused = true)]
    async fn what_the_broker_keeps_takes_no_place() {
        let waiting = waiting(Delay::Native { longest: MINUTE });
        (0..5).for_each(|_| waiting.given_back(MINUTE));
        waiting.came_again();
        assert_eq!(waiting.complaint(), None);
    }
}
