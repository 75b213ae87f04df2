//! The database as lanes use it: with patience, and counted.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::backoff::delay;
use aftercommit_core::{Fault, Signal, StoreError, chain};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::metrics::Measures;
use crate::store::OutboxStore;

/// The pauses between tries while the database is away.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

pub(crate) struct Desk<S> {
    pub(crate) store: Arc<S>,
    pub(crate) measures: Measures,
    pub(crate) signal: Signal,
    pub(crate) stop: CancellationToken,
    pub(crate) lease: Duration,
}

impl<S> Clone for Desk<S> {
    fn clone(&self) -> Self {
        Self {
            store: Arc::clone(&self.store),
            measures: self.measures.clone(),
            signal: self.signal.clone(),
            stop: self.stop.clone(),
            lease: self.lease,
        }
    }
}

impl<S: OutboxStore> Desk<S> {
    /// Notes how a call ended.
    pub(crate) fn note<T>(&self, answer: Result<T, StoreError>) -> Result<T, StoreError> {
        match &answer {
            Ok(_) => self.signal.set_up(),
            Err(error) => {
                self.measures.fault(error.fault());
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
        answer
    }

    /// The pause after so many errors in a row. Ends early when the relay stops.
    pub(crate) async fn pause(&self, strikes: u32) {
        let pause = tokio::time::sleep(delay(strikes, FIRST_PAUSE, LONGEST_PAUSE));
        let _ = self.stop.run_until_cancelled(pause).await;
    }

    /// Writes down what became of `events` events, again and again until the database has answered: what is not written down
    /// is sent again. Answers whether it was.
    pub(crate) async fn insist<'a>(
        &self,
        events: usize,
        call: impl Fn() -> BoxFuture<'a, Result<usize, StoreError>> + Send,
    ) -> bool {
        let begun = Instant::now();
        let mut strikes = 0;
        loop {
            if let Ok(written) = self.note(call().await) {
                // After an error the rows may have been written before, and are not ours for that reason.
                if strikes == 0 && written < events {
                    tracing::warn!(
                        events = events - written,
                        "events were taken over: their lease had ended"
                    );
                    self.measures.taken_over(events - written);
                }
                return true;
            }
            if self.stop.is_cancelled() && begun.elapsed() > self.lease {
                return false;
            }
            tokio::time::sleep(delay(strikes, FIRST_PAUSE, LONGEST_PAUSE)).await;
            strikes += 1;
        }
    }
}
