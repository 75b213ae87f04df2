//! An instance's part in a rebuild: it finds the messages that were handled before, so that they append no event again.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{ConsumerName, MessageId, StoreError};
use tokio_util::sync::CancellationToken;

use crate::control::ConsumerControl;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The ids that a consumer has to rebuild. A rebuild begins only while every instance is paused, so a run looks for one at its start.
pub(crate) struct Rebuild {
    control: Arc<dyn ConsumerControl>,
    consumer: ConsumerName,
    finished: CancellationToken,
}

impl Rebuild {
    /// Returns the consumer's rebuild, if one is in progress.
    pub(crate) async fn find(
        control: Arc<dyn ConsumerControl>,
        consumer: &ConsumerName,
    ) -> Result<Option<Arc<Self>>, StoreError> {
        let is_rebuilding = control.is_rebuilding(consumer).await?;
        let rebuild = Self { control, consumer: consumer.clone(), finished: CancellationToken::new() };
        Ok(is_rebuilding.then(|| Arc::new(rebuild)))
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.finished.is_cancelled()
    }

    /// Returns those of `ids` that had been handled before the rebuild.
    pub(crate) async fn select(&self, ids: &[&MessageId]) -> Result<Vec<String>, StoreError> {
        self.control.ids_to_rebuild(&self.consumer, ids).await
    }

    /// Deletes the ids that have been handled again, until none remains or the run stops.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let consumer = &self.consumer;
        tracing::info!(%consumer, "the consumer is rebuilding; a message that it had handled before appends no event");
        while stop.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
            match self.delete_rebuilt(&stop).await {
                Ok(true) => {}
                Ok(false) => {
                    tracing::info!(%consumer, "the rebuild is complete");
                    return self.finished.cancel();
                }
                // The lanes report an unavailable database.
                Err(error) => {
                    tracing::debug!(error = %inert(chain(&error)), "failed to check the rebuild's progress")
                }
            }
        }
    }

    /// Returns whether ids remain.
    async fn delete_rebuilt(&self, stop: &CancellationToken) -> Result<bool, StoreError> {
        while !stop.is_cancelled() && self.control.delete_rebuilt_ids(&self.consumer).await? > 0 {}
        self.control.is_rebuilding(&self.consumer).await
    }
}
