//! Wraps the outbox store with retries, metrics and health reporting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::driver::backoff::delay;
use aftercommit_core::driver::chain;
use aftercommit_core::{Fault, Signal, StoreError};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::metrics::Metrics;
use crate::store::erased::AnyOutbox;

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct RetryingStore {
    pub(crate) inner: Arc<dyn AnyOutbox>,
    pub(crate) metrics: Metrics,
    pub(crate) signal: Signal,
    pub(crate) stop: CancellationToken,
    pub(crate) lease: Duration,
    /// Set while claims fail. Other calls may still succeed, for example without a synchronous standby, but nothing is published.
    pub(crate) cannot_claim: Arc<AtomicBool>,
}

impl RetryingStore {
    /// Updates health and metrics from the result of a store call.
    pub(crate) fn observe<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        match &result {
            Ok(_) if self.cannot_claim.load(Ordering::Relaxed) => {}
            Ok(_) => self.signal.set_up(),
            Err(error) => {
                self.metrics.fault(error.fault());
                // A conflict is retried and is not an outage.
                if error.fault() != Fault::Conflict {
                    let error = chain(error);
                    // Warn once per outage, not on every retry of every lane.
                    if self.signal.is_up() {
                        tracing::warn!(error, "outbox database call failed; retrying");
                    } else {
                        tracing::debug!(error, "outbox database call failed again; retrying");
                    }
                    self.signal.set_down(error);
                }
            }
        }
        result
    }

    /// [`observe`](Self::observe) for a claim.
    pub(crate) fn observe_claim<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        let has_failed = result.as_ref().is_err_and(|error| error.fault() != Fault::Conflict);
        self.cannot_claim.store(has_failed, Ordering::Relaxed);
        self.observe(result)
    }

    /// Lets other calls decide the health while the relay does not claim.
    pub(crate) fn forget_claims(&self) {
        self.cannot_claim.store(false, Ordering::Relaxed);
    }

    /// Sleeps for the backoff, or until the relay stops.
    pub(crate) async fn back_off(&self, consecutive_failures: u32) {
        let backoff = tokio::time::sleep(delay(consecutive_failures, INITIAL_BACKOFF, MAX_BACKOFF));
        let _ = self.stop.run_until_cancelled(backoff).await;
    }

    /// Retries a write of the results of `events` events, because unrecorded events are resent. Gives up and returns
    /// `false` only if the relay is stopping and a whole lease has passed.
    pub(crate) async fn retry_write<'a>(
        &self,
        events: usize,
        call: impl Fn() -> BoxFuture<'a, Result<usize, StoreError>> + Send,
    ) -> bool {
        let started = Instant::now();
        let mut consecutive_failures = 0;
        loop {
            if let Ok(written) = self.observe(call().await) {
                // After an error, a short count may mean that the earlier try committed.
                if consecutive_failures == 0 && written < events {
                    tracing::warn!(
                        events = events - written,
                        "lease expired before the results were recorded; events were taken over"
                    );
                    self.metrics.taken_over(events - written);
                }
                return true;
            }
            if self.stop.is_cancelled() && started.elapsed() > self.lease {
                return false;
            }
            tokio::time::sleep(delay(consecutive_failures, INITIAL_BACKOFF, MAX_BACKOFF)).await;
            consecutive_failures += 1;
        }
    }
}
