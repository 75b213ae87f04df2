//! What nobody waits for: counting what is left, and deleting what was published long ago.

use std::time::Duration;

use aftercommit_core::StoreError;

use crate::relay::retrying_store::Desk;
use crate::store::OutboxStore;

/// Few enough that nobody notices their locks.
const BATCH: usize = 1000;

pub(crate) struct Keeper<S> {
    pub(crate) desk: Desk<S>,
    pub(crate) every: Duration,
    pub(crate) keep: Option<Duration>,
}

impl<S: OutboxStore> Keeper<S> {
    pub(crate) async fn run(self) {
        let stop = self.desk.stop.clone();
        while !stop.is_cancelled() {
            // An error was noted, and the next time comes.
            let _ = self.look().await;
            let _ = stop.run_until_cancelled(tokio::time::sleep(self.every)).await;
        }
    }

    async fn look(&self) -> Result<(), StoreError> {
        let backlog = self.desk.note(self.desk.store.backlog().await)?;
        self.desk.measures.backlog(&backlog);
        let Some(keep) = self.keep else { return Ok(()) };
        while !self.desk.stop.is_cancelled() {
            let pruned = self.desk.note(self.desk.store.prune(keep, BATCH).await)?;
            self.desk.measures.pruned(pruned);
            if pruned < BATCH {
                break;
            }
        }
        Ok(())
    }
}
