//! A relay at work, and how it ends.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::error::RelayError;

/// A running relay. Dropping it begins a graceful shutdown in the background.
#[derive(Debug)]
pub struct Running {
    signals: Vec<Signal>,
    wake: Arc<Notify>,
    stop: CancellationToken,
    ended: CancellationToken,
    task: JoinHandle<Result<(), RelayError>>,
}

impl Running {
    pub(crate) fn new(
        lanes: JoinSet<()>,
        signals: Vec<Signal>,
        wake: Arc<Notify>,
        stop: CancellationToken,
        shutdown_timeout: Duration,
    ) -> Self {
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        let supervised = supervise(lanes, stop.clone(), shutdown_timeout);
        let task = tokio::spawn(async move {
            let _ended = guard;
            supervised.await
        });
        Self { signals, wake, stop, ended, task }
    }

    /// Whether `database` and `broker` work, and `routes` where consumers were [named](crate::Relay::reaching), each as a value that can be read at any time. An outage heals by itself.
    #[must_use]
    pub fn signals(&self) -> &[Signal] {
        &self.signals
    }

    /// Says that something was committed, so that it leaves now and not at the next poll. A hint: without it, or if it comes
    /// too early, the poll finds it.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Begins a graceful shutdown; [`ended`](Self::ended) waits for its end.
    pub fn shut_down(&self) {
        self.stop.cancel();
    }

    /// Waits until the relay has ended, by a shutdown or an error.
    ///
    /// # Errors
    /// [`RelayError`].
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn ended(mut self) -> Result<(), RelayError> {
        (&mut self.task).await.unwrap_or(Err(RelayError::LaneEnded))
    }

    /// Waits until `until` is ready, then shuts down; or until the relay ends by itself.
    ///
    /// # Errors
    /// [`RelayError`].
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn until(self, until: impl Future<Output = ()> + Send) -> Result<(), RelayError> {
        let ended = self.ended.clone();
        // Either of the two is enough; the shutdown is a no-op for a relay that has ended.
        let _ = ended.run_until_cancelled(until).await;
        self.shut_down();
        self.ended().await
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn supervise(
    mut lanes: JoinSet<()>,
    stop: CancellationToken,
    shutdown_timeout: Duration,
) -> Result<(), RelayError> {
    // Before the stop a lane ends by a panic of our own only, and the relay must not go on with fewer than it says.
    let mut panicked = lanes.join_next().await.is_some_and(|ended| ended.is_err());
    stop.cancel();
    let others = async {
        while let Some(ended) = lanes.join_next().await {
            panicked |= ended.is_err();
        }
    };
    if tokio::time::timeout(shutdown_timeout, others).await.is_err() {
        // Not cut off: what has an answer yet may still be written down.
        lanes.detach_all();
        return Err(RelayError::ShutdownTimedOut(shutdown_timeout));
    }
    if panicked { Err(RelayError::LaneEnded) } else { Ok(()) }
}
