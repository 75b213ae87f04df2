//! A loss recorder whose database is unavailable until a test says otherwise.

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::source::LossRecorder;
use async_trait::async_trait;
use tokio::sync::watch;

use crate::broker::TIMEOUT;

/// Keeps its callers waiting until [`release`](Self::release).
#[derive(Debug, Default)]
pub struct HeldRecorder {
    reported: watch::Sender<Vec<Loss>>,
    is_released: watch::Sender<bool>,
}

impl HeldRecorder {
    /// Lets the current and all later calls return.
    pub fn release(&self) {
        self.is_released.send_replace(true);
    }

    /// Waits until at least `count` losses were reported, and returns all.
    pub async fn reported(&self, count: usize) -> Vec<Loss> {
        let mut reported = self.reported.subscribe();
        let waiting = tokio::time::timeout(TIMEOUT, reported.wait_for(|losses| losses.len() >= count));
        waiting.await.expect("too few losses were reported").unwrap().clone()
    }

    /// The number of calls that are waiting.
    pub fn waiting(&self) -> usize {
        self.is_released.receiver_count()
    }
}

#[async_trait]
impl LossRecorder for HeldRecorder {
    async fn record(&self, losses: &[Loss]) {
        self.reported.send_modify(|reported| reported.extend_from_slice(losses));
        self.is_released.subscribe().wait_for(|is_released| *is_released).await.unwrap();
    }
}
