//! Combines the problems of a source's topics and brokers into one signal.

use std::collections::BTreeMap;

use aftercommit_core::Signal;
use tokio::sync::watch;

/// Sorts before every other place, and is never cleared.
const CLOSED: &str = "";

/// Up while no place has a problem.
#[derive(Debug)]
pub(super) struct Health {
    signal: Signal,
    problems: watch::Sender<BTreeMap<String, String>>,
}

impl Health {
    pub(super) fn new() -> Self {
        let signal = Signal::new("source", "not subscribed yet");
        Self { signal, problems: watch::Sender::default() }
    }

    pub(super) fn signal(&self) -> Signal {
        self.signal.clone()
    }

    /// Logs a problem once, however often it recurs.
    pub(super) fn set_down(&self, place: &str, reason: &str) {
        let reason = format!("{place}: {reason}");
        self.update(|problems| {
            if problems.insert(place.to_owned(), reason.clone()).as_ref() != Some(&reason) {
                tracing::warn!(reason, "cannot receive from RocketMQ; retrying");
            }
        });
    }

    pub(super) fn set_up(&self, place: &str) {
        self.update(|problems| {
            if problems.remove(place).is_some() {
                tracing::info!(place, "RocketMQ is available again");
            }
        });
    }

    /// Sets or clears a problem that does not stop the source from receiving.
    pub(super) fn report(&self, key: &str, reason: Option<String>) {
        self.update(|problems| {
            let before = problems.remove(key);
            let Some(reason) = reason else { return };
            if before.as_ref() != Some(&reason) {
                tracing::error!("{reason}");
            }
            problems.insert(key.to_owned(), reason);
        });
    }

    pub(super) fn close(&self) {
        self.update(|problems| drop(problems.insert(CLOSED.to_owned(), "the source is closed".to_owned())));
    }

    /// Waits for a problem, and returns it. Cancel safe.
    pub(super) async fn until_down(&self) -> String {
        let mut problems = self.problems.subscribe();
        let found = problems.wait_for(|problems| !problems.is_empty()).await;
        found.ok().and_then(|problems| problems.values().next().cloned()).unwrap_or_default()
    }

    fn update(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) {
        self.problems.send_modify(|problems| {
            change(problems);
            match problems.values().next() {
                Some(reason) => self.signal.set_down(reason),
                None => self.signal.set_up(),
            }
        });
    }
}
