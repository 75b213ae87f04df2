//! The lane for [stalled destinations](crate::sender::stalled).

use std::sync::Arc;

use aftercommit_core::driver::chain;
use aftercommit_core::{Broker, Publisher};

use crate::lane::Lane;
use crate::sender::Sender;

/// A lane with its own publisher, which is open only while a destination is stalled.
pub(crate) struct StalledLane {
    pub(crate) broker: Arc<dyn Broker>,
    /// The sender of the other lanes.
    pub(crate) sender: Arc<Sender>,
    pub(crate) lane: Lane,
}

impl StalledLane {
    /// Runs until the relay stops.
    pub(crate) async fn run(mut self) {
        let stop = self.lane.store.stop.clone();
        let sender = Arc::clone(&self.sender);
        while let Some(publisher) = stop.run_until_cancelled(self.open()).await {
            self.lane.sender = Arc::new(sender.for_stalled(publisher, self.lane.settings.in_flight));
            self.lane.run(|| !sender.stalled().is_empty()).await;
            self.lane.sender = Arc::clone(&sender);
        }
        self.lane.finish().await;
    }

    /// Opens a publisher once a destination stalls. If that fails the whole broker is unavailable, so the events return
    /// to the other lanes, which detect its recovery.
    async fn open(&self) -> Box<dyn Publisher> {
        loop {
            self.sender.stalled().any().await;
            match self.broker.publisher().await {
                Ok(publisher) => return publisher,
                Err(error) => {
                    tracing::debug!(
                        error = chain(&error),
                        "failed to open a publisher for stalled destinations"
                    )
                }
            }
            self.sender.stalled().clear();
        }
    }
}
