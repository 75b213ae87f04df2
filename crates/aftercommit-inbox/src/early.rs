//! Events that are ahead of their [sequence](crate::sequenced), for a consumer whose failures are at the broker.
//!
//! They wait in the client, unacknowledged and without blocking their key, while one query polls all their aggregates. [`held`]
//! decides when one runs again, and when it returns to the broker so that its predecessor can be received.

pub(crate) mod event;
mod held;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::{BoxFuture, Capabilities, Delivery, Diagnostics, RetryPolicy, chain, inert};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

use self::event::{Early, LastApplied};
use self::held::HeldEvents;
use crate::dispatch::Dispatch;
use crate::failures::Gap;
use crate::metrics::Metrics;
use crate::settle::Settler;

const MIN_POLL: Duration = Duration::from_millis(5);
const MAX_POLL: Duration = Duration::from_millis(200);

/// One subscription's early events. Clones share them.
#[derive(Clone)]
pub(crate) struct EarlyEvents(Arc<Shared>);

struct Shared {
    held: Mutex<HeldEvents>,
    /// Set by the first event, because only the handler has the sequence store.
    last_applied: std::sync::OnceLock<LastApplied>,
    added: Notify,
}

impl EarlyEvents {
    pub(crate) fn new(capabilities: &Capabilities, retry: &RetryPolicy) -> Self {
        let held = Mutex::new(HeldEvents::new(capabilities, retry));
        Self(Arc::new(Shared { held, last_applied: std::sync::OnceLock::new(), added: Notify::new() }))
    }

    /// Whether the event has waited for this gap for long enough to spend an attempt.
    pub(crate) fn is_overdue(&self, gap: &Gap, timeout: Duration, deliveries: &[Delivery]) -> bool {
        deliveries.iter().any(|delivery| self.held().is_overdue(gap, timeout, delivery))
    }

    pub(crate) fn hold(
        &self,
        early: &Early,
        timeout: Duration,
        deliveries: Vec<Delivery>,
        diagnostics: &Diagnostics,
    ) {
        self.0.last_applied.get_or_init(|| Arc::clone(&early.last_applied));
        for delivery in deliveries {
            self.held().insert(&early.gap, timeout, delivery, diagnostics);
        }
        self.0.added.notify_one();
    }

    /// Runs until the lanes have ended, and then leaves the events in the dispatch for the shutdown to release.
    pub(crate) fn run(
        self,
        dispatch: Arc<Dispatch>,
        settler: Settler,
        metrics: Metrics,
        lanes: TaskTracker,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut interval = MIN_POLL;
            while !lanes.is_empty() {
                let is_known = self.read_progress().await;
                metrics.lost(self.held().drop_lost());
                let ready = self.held().take_ready();
                interval = if ready.is_empty() { (interval * 2).min(MAX_POLL) } else { MIN_POLL };
                dispatch.put_back(ready);
                if is_known {
                    settler.submit(self.held().take_surplus());
                }
                let limit = if self.held().is_empty() { Duration::MAX } else { interval - MIN_POLL };
                tokio::select! {
                    biased;
                    added = timeout(limit, self.0.added.notified()) => {
                        if added.is_ok() {
                            interval = MIN_POLL;
                        }
                        sleep(MIN_POLL).await;
                    }
                    () = lanes.wait() => {}
                }
            }
            dispatch.put_back(self.held().take_all());
        })
    }

    async fn read_progress(&self) -> bool {
        let aggregates = self.held().aggregates();
        let Some(last_applied) = self.0.last_applied.get().filter(|_| !aggregates.is_empty()) else {
            return false;
        };
        let numbers = last_applied(aggregates.clone()).await;
        match &numbers {
            Ok(numbers) => {
                self.held().advance(aggregates.iter().map(String::as_str).zip(numbers.iter().copied()))
            }
            // The lanes report an unavailable database.
            Err(error) => {
                tracing::debug!(error = %inert(chain(error)), "failed to read the sequences of early events")
            }
        }
        numbers.is_ok()
    }

    fn held(&self) -> MutexGuard<'_, HeldEvents> {
        self.0.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
