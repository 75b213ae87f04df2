//! The way for events whose destination is [silent](crate::sender::stalled).

use std::sync::Arc;

use aftercommit_core::{Broker, Publisher, chain};

use crate::lane::Lane;
use crate::sender::Sender;
use crate::store::OutboxStore;

/// A lane over a publisher of its own, which is open while there is something for it.
pub(crate) struct StalledLane<S> {
    pub(crate) broker: Arc<dyn Broker>,
    /// The way of all others.
    pub(crate) sender: Arc<Sender>,
    pub(crate) lane: Lane<S>,
}

impl<S: OutboxStore> StalledLane<S> {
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

    /// Where not even a connection can be had the broker itself is away, and the usual way is the one that finds it again.
    async fn open(&self) -> Box<dyn Publisher> {
        loop {
            self.sender.stalled().any().await;
            match self.broker.publisher().await {
                Ok(publisher) => return publisher,
                Err(error) => {
                    tracing::debug!(error = chain(&error), "there is no way for silent destinations")
                }
            }
            self.sender.stalled().clear();
        }
    }
}
