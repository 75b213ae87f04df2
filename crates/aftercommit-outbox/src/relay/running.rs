//! The handle of a running relay, and graceful shutdown.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::error::RelayError;
use crate::relay::health::Health;
use crate::relay::heartbeat::ReportedSignals;

/// A running relay. Dropping it begins a graceful shutdown in the background.
#[derive(Debug)]
#[must_use = "dropping it shuts the relay down; keep it, and await `until`"]
pub struct Running {
    signals: Vec<Signal>,
    reported: ReportedSignals,
    wake: Arc<Notify>,
    stop: CancellationToken,
    ended: CancellationToken,
    task: JoinHandle<Result<(), RelayError>>,
}

impl Running {
    pub(crate) fn new(
        lanes: JoinSet<()>,
        signals: Vec<Signal>,
        reported: ReportedSignals,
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
        Self { signals, reported, wake, stop, ended, task }
    }

    /// Returns the health signals: `database`, `broker`, and `routes` if there are [required](crate::Relay::require_route)
    /// consumers. The relay recovers from outages by itself.
    #[must_use]
    pub fn signals(&self) -> &[Signal] {
        &self.signals
    }

    /// Adds a condition of the application to the relay's heartbeats, so that operators see it as not ready while that is down. It
    /// changes neither publishing nor [`health`](Self::health).
    pub fn report_signal(&self, signal: &Signal) {
        self.reported.lock().push(signal.clone());
    }

    /// Returns a handle for readiness and liveness checks.
    #[must_use]
    pub fn health(&self) -> Health {
        Health { signals: self.signals.clone(), stop: self.stop.clone(), ended: self.ended.clone() }
    }

    /// Wakes this relay after a commit, so that new events are published before the next poll. To reach the relays of other
    /// processes too, use [`OutboxStore::wake_relays`](crate::OutboxStore::wake_relays).
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Returns a handle that wakes the relay while [`until`](Self::until) runs.
    #[must_use]
    pub fn wake_handle(&self) -> WakeHandle {
        WakeHandle(Arc::clone(&self.wake))
    }

    /// Starts a graceful shutdown. Use [`ended`](Self::ended) to wait for it.
    pub fn shut_down(&self) {
        self.stop.cancel();
    }

    /// Waits until the relay has stopped.
    ///
    /// # Errors
    /// [`RelayError`] if a lane panicked or the shutdown timed out.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn ended(mut self) -> Result<(), RelayError> {
        (&mut self.task).await.unwrap_or(Err(RelayError::LaneEnded))
    }

    /// Shuts down gracefully when `until` completes. Returns earlier if the relay stops by itself.
    ///
    /// # Errors
    /// As [`ended`](Self::ended).
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn until(self, until: impl Future<Output = ()> + Send) -> Result<(), RelayError> {
        let ended = self.ended.clone();
        // Shutting down a relay that has already stopped is a no-op.
        let _ = ended.run_until_cancelled(until).await;
        self.shut_down();
        self.ended().await
    }
}

/// Wakes a relay from any task.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WakeHandle(pub(super) Arc<Notify>);

impl WakeHandle {
    /// As [`Running::wake`].
    pub fn wake(&self) {
        self.0.notify_one();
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
    // Before shutdown a task ends only by panicking. Stop the relay rather than run with fewer lanes.
    let mut panicked = lanes.join_next().await.is_some_and(|ended| ended.is_err());
    stop.cancel();
    let others = async {
        while let Some(ended) = lanes.join_next().await {
            panicked |= ended.is_err();
        }
    };
    if tokio::time::timeout(shutdown_timeout, others).await.is_err() {
        // Detach instead of aborting, so that late results can still be recorded.
        lanes.detach_all();
        return Err(RelayError::ShutdownTimedOut(shutdown_timeout));
    }
    if panicked { Err(RelayError::LaneEnded) } else { Ok(()) }
}
