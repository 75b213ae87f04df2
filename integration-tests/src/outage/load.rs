//! Publishes at a steady rate.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::{Destination, Message, Publisher};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::products;

const EVERY: Duration = Duration::from_millis(100);
const BATCH: usize = 5;

pub(super) struct Load {
    publisher: Box<dyn Publisher>,
    to: Destination,
    published: AtomicUsize,
    stop: CancellationToken,
}

impl Load {
    pub(super) fn new(publisher: Box<dyn Publisher>, to: Destination) -> Self {
        Self { publisher, to, published: AtomicUsize::new(0), stop: CancellationToken::new() }
    }

    /// Publishes until stopped, finishing the current batch.
    pub(super) async fn publish(&self) {
        let mut every = interval(EVERY);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.stop.run_until_cancelled(every.tick()).await.is_some() {
            let first = self.published();
            let messages = (first..first + BATCH).map(|number| Message::new("{}").with_id(id(number)));
            products::publish(&*self.publisher, &self.to, messages).await;
            self.published.store(first + BATCH, Ordering::SeqCst);
        }
    }

    pub(super) fn stop(&self) {
        self.stop.cancel();
    }

    pub(super) fn published(&self) -> usize {
        self.published.load(Ordering::SeqCst)
    }

    pub(super) fn ids(&self) -> Vec<String> {
        (0..self.published()).map(id).collect()
    }
}

fn id(number: usize) -> String {
    format!("evt-{number:06}")
}
