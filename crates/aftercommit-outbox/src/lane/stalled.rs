//! The way for events whose destination is [silent](crate::sender::stalled).

use std::sync::Arc;

use aftercommit_core::{Broker, Publisher, chain};

use crate::lane::Lane;
use crate::sender::Line;
use crate::store::OutboxStore;

/// A lane over a publisher of its own, which is open while there is something for it.
pub(crate) struct Siding<S> {
    pub(crate) broker: Arc<dyn Broker>,
    /// The way of all others.
    pub(crate) line: Arc<Line>,
    pub(crate) lane: Lane<S>,
}

impl<S: OutboxStore> Siding<S> {
    /// Runs until the relay stops.
    pub(crate) async fn run(mut self) {
        let stop = self.lane.desk.stop.clone();
        let line = Arc::clone(&self.line);
        while let Some(publisher) = stop.run_until_cancelled(self.open()).await {
            self.lane.line = Arc::new(line.siding(publisher, self.lane.settings.in_flight));
            self.lane.run(|| !line.silent().is_empty()).await;
            self.lane.line = Arc::clone(&line);
        }
        self.lane.finish().await;
    }

    /// Where not even a connection can be had the broker itself is away, and the usual way is the one that finds it again.
    async fn open(&self) -> Box<dyn Publisher> {
        loop {
            self.line.silent().any().await;
            match self.broker.publisher().await {
                Ok(publisher) => return publisher,
                Err(error) => {
                    tracing::debug!(error = chain(&error), "there is no way for silent destinations")
                }
            }
            self.line.silent().forget();
        }
    }
}
