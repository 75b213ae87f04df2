//! Frees the events of relays whose process has ended, so that they need not wait for their lease.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::lane::scan::RescanSignal;
use crate::relay::retrying_store::RetryingStore;

const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Takeover {
    pub(crate) store: RetryingStore,
    pub(crate) rescan: RescanSignal,
    /// Each wakes a lane: one for fresh events, and the one for retries.
    pub(crate) lanes: [Arc<Notify>; 2],
}

impl Takeover {
    /// Runs until the relay stops.
    pub(crate) async fn run(self) {
        while self.store.stop.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
            match self.store.inner.release_abandoned().await {
                Ok(0) => {}
                Ok(events) => {
                    tracing::info!(events, "taking over the events of a relay that has ended");
                    self.rescan.raise();
                    self.lanes.iter().for_each(|lane| lane.notify_one());
                }
                // The lanes report an unavailable database, and the leases expire in any case.
                Err(error) => {
                    tracing::debug!(error = %inert(chain(&error)), "failed to look for relays that have ended")
                }
            }
        }
    }
}
