//! Periodically measures the backlog and prunes old published events.

use std::time::Duration;

use aftercommit_core::{StoreError, chain, inert};

use crate::relay::retrying_store::RetryingStore;
use crate::relay::routes::PruneLimit;
use crate::store::OutboxStore;

/// Events deleted per statement; small, to keep locks short.
const BATCH: usize = 1000;

pub(crate) struct Maintenance<S> {
    pub(crate) store: RetryingStore<S>,
    pub(crate) every: Duration,
    pub(crate) retention: Option<Duration>,
    /// `None` if the relay republishes for no consumer.
    pub(crate) prune_limit: Option<PruneLimit>,
}

impl<S: OutboxStore> Maintenance<S> {
    pub(crate) async fn run(self) {
        let stop = self.store.stop.clone();
        let mut has_warned = false;
        while !stop.is_cancelled() {
            // `observe` has reported any error, and the next run retries.
            let _ = self.run_once(&mut has_warned).await;
            let _ = stop.run_until_cancelled(tokio::time::sleep(self.every)).await;
        }
    }

    async fn run_once(&self, has_warned: &mut bool) -> Result<(), StoreError> {
        let backlog = self.store.observe(self.store.inner.backlog().await)?;
        self.store.metrics.backlog(&backlog);
        self.check_scheduled(has_warned).await;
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
    async fn check_scheduled(&self, has_warned: &mut bool) {
        let error = self.store.inner.check_scheduled().await.err();
        self.store.metrics.scheduled_inaccessible(error.is_some());
        if let Some(error) = error.as_ref().filter(|_| !*has_warned) {
            tracing::warn!(
                error = %inert(chain(error)),
                "the number of overdue scheduled events is unknown; the backlog metrics may omit them"
            );
        }
        *has_warned = error.is_some();
    }
}
