//! Compares health with what the consumer does, during the whole run.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use aftercommit_inbox::Health;
use tokio::time::{Instant, interval};

use super::NOT_READY_WITHIN;

#[derive(Default)]
pub(super) struct Progress {
    pub(super) confirmed: Mutex<BTreeSet<usize>>,
    /// Messages that a handler has been called for.
    pub(super) delivered: Mutex<BTreeSet<usize>>,
}

impl Progress {
    /// Panics if the consumer is ready while it leaves messages waiting, or not ready while it keeps up, for 30 seconds.
    pub(super) async fn watch(&self, health: Health) -> Infallible {
        let mut ticks = interval(Duration::from_millis(250));
        let (mut ready_was_true, mut count) = (Instant::now(), 0);
        // When the first new message was delivered although the consumer was not ready.
        let mut progress_while_not_ready = None;
        loop {
            ticks.tick().await;
            let (now, delivered) = (Instant::now(), self.delivered.lock().unwrap());
            let has_progressed = std::mem::replace(&mut count, delivered.len()) < count;
            let is_waiting = !self.confirmed.lock().unwrap().is_subset(&delivered);
            let issues = health.not_ready();
            assert!(health.is_alive(), "{issues:?}");
            if !issues.is_empty() || has_progressed || !is_waiting {
                ready_was_true = now;
            }
            assert!(now - ready_was_true < NOT_READY_WITHIN, "ready without progress");
            if issues.is_empty() {
                progress_while_not_ready = None;
            } else if has_progressed {
                let since = *progress_while_not_ready.get_or_insert(now);
                assert!(now - since < NOT_READY_WITHIN, "progress while not ready: {issues:?}");
            }
        }
    }
}
