//! Periodically measures the backlog and prunes old published events.

use std::time::Duration;

use aftercommit_core::{Signal, StoreError, chain, inert};

use crate::relay::broker_probe::BrokerProbe;
use crate::relay::retrying_store::RetryingStore;
use crate::relay::routes::PruneLimit;

/// Events deleted per statement; small, to keep locks short.
const BATCH: usize = 1000;

pub(crate) struct Maintenance {
    pub(crate) store: RetryingStore,
    pub(crate) every: Duration,
    pub(crate) retention: Option<Duration>,
    /// `None` if the relay republishes for no consumer.
    pub(crate) prune_limit: Option<PruneLimit>,
    /// Down while scheduled events cannot be counted or published.
    pub(crate) scheduled: Signal,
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
        self.check_scheduled().await;
        self.store.stop.run_until_cancelled(self.probe.run(backlog.pending)).await;
        let Some(retention) = self.retention else { return Ok(()) };
        while !self.store.stop.is_cancelled() {
            let pruned = match &self.prune_limit {
                Some(limit) => limit.prune(retention, BATCH).await,
                None => self.store.inner.prune(retention, BATCH).await,
            };
            let pruned = self.store.observe(pruned)?;
            self.store.metrics.pruned(pruned);
            if pruned < BATCH {
                break;
            }
        }
        Ok(())
    }

    /// The relay stays ready, because it still publishes the other events.
    async fn check_scheduled(&self) {
        let error = self.store.inner.check_scheduled().await.err();
        self.store.metrics.scheduled_inaccessible(error.is_some());
        let Some(error) = error.map(|error| chain(&error)) else { return self.scheduled.set_up() };
        if self.scheduled.is_up() {
            tracing::warn!(
                error = %inert(&error),
                "the number of overdue scheduled events is unknown; the backlog metrics may omit them"
            );
        }
        self.scheduled.set_down(error);
    }
}
