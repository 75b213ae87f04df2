//! Periodically measures the backlog and prunes old published events.

use std::time::Duration;

use aftercommit_core::StoreError;

use crate::relay::broker_probe::BrokerProbe;
use crate::relay::retrying_store::RetryingStore;
use crate::relay::routes::PruneLimit;

/// Events deleted per statement; small, to keep locks short.
const BATCH: usize = 1000;

pub(crate) struct Maintenance {
    pub(crate) store: RetryingStore,
    pub(crate) every: Duration,
    pub(crate) retention: Option<Duration>,
    pub(crate) prune_limit: PruneLimit,
    pub(crate) probe: BrokerProbe,
}

impl Maintenance {
    pub(crate) async fn run(self) {
        let stop = self.store.stop.clone();
        while !stop.is_cancelled() {
            // `observe` has reported any error, and the next run retries.
            let _ = self.run_once().await;
            let _ = stop.run_until_cancelled(tokio::time::sleep(self.every)).await;
        }
    }

    async fn run_once(&self) -> Result<(), StoreError> {
        let backlog = self.store.observe(self.store.inner.backlog().await)?;
        self.store.metrics.backlog(&backlog);
        self.store.stop.run_until_cancelled(self.probe.run(backlog.pending)).await;
        let Some(retention) = self.retention else { return Ok(()) };
        while !self.store.stop.is_cancelled() {
            let pruned = self.store.observe(self.prune_limit.prune(retention, BATCH).await)?;
            self.store.metrics.pruned(pruned);
            if pruned < BATCH {
                break;
            }
        }
        Ok(())
    }
}
