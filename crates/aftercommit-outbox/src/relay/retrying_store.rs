//! The database as lanes use it: with patience, and counted.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::backoff::delay;
use aftercommit_core::{Fault, Signal, StoreError, chain};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::metrics::Metrics;
use crate::store::OutboxStore;

/// The pauses between tries while the database is away.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

pub(crate) struct RetryingStore<S> {
    pub(crate) inner: Arc<S>,
    pub(crate) metrics: Metrics,
    pub(crate) signal: Signal,
    pub(crate) stop: CancellationToken,
    pub(crate) lease: Duration,
}

impl<S> Clone for RetryingStore<S> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            metrics: self.metrics.clone(),
            signal: self.signal.clone(),
            stop: self.stop.clone(),
            lease: self.lease,
        }
    }
}

impl<S: OutboxStore> RetryingStore<S> {
    /// Notes how a call ended.
    pub(crate) fn observe<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        match &result {
            Ok(_) => self.signal.set_up(),
            Err(error) => {
                self.metrics.fault(error.fault());
                // It is run again, and nobody has to know.
                if error.fault() != Fault::Conflict {
                    let error = chain(error);
                    // Once, and not with each try of each lane.
                    if self.signal.is_up() {
                        tracing::warn!(error, "the outbox cannot be used now");
                    } else {
                        tracing::debug!(error, "the outbox still cannot be used");
                    }
                    self.signal.set_down(error);
                }
            }
        }
        result
    }

    /// The pause after so many errors in a row. Ends early when the relay stops.
    pub(crate) async fn back_off(&self, consecutive_failures: u32) {
        let backoff = tokio::time::sleep(delay(consecutive_failures, INITIAL_BACKOFF, MAX_BACKOFF));
        let _ = self.stop.run_until_cancelled(backoff).await;
    }

    /// Writes down what became of `events` events, again and again until the database has answered: what is not written down
    /// is sent again. Answers whether it was.
    pub(crate) async fn retry_write<'a>(
        &self,
        events: usize,
        call: impl Fn() -> BoxFuture<'a, Result<usize, StoreError>> + Send,
    ) -> bool {
        let started = Instant::now();
        let mut consecutive_failures = 0;
        loop {
            if let Ok(written) = self.observe(call().await) {
                // After an error the rows may have been written before, and are not ours for that reason.
                if consecutive_failures == 0 && written < events {
                    tracing::warn!(
                        events = events - written,
                        "events were taken over: their lease had ended"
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
