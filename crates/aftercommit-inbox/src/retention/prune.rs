//! One pass over a consumer's records.

use aftercommit_core::{Fault, StoreError};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::store::{Prune, RetentionStore};

/// The pause after a batch, as a multiple of its duration. A prune so uses a tenth of one connection, and slows down with the
/// database.
const PAUSE_FACTOR: u32 = 9;

/// How many lock conflicts in a row end a prune.
const MAX_CONFLICTS: u32 = 5;

/// How many rows a prune deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pruned {
    /// Inbox records.
    pub records: u64,
    /// Stale attempt counters.
    pub attempts: u64,
}

impl Prune {
    /// Prunes in small batches until nothing is left or `stop` is cancelled. `progress` receives the totals after each batch.
    ///
    /// # Errors
    /// [`StoreError`]. Earlier batches stay deleted, and running it again continues the work.
    ///
    /// # Cancel safety
    /// Each batch is deleted whole or not at all. Prefer `stop`, which lets the current one finish.
    pub async fn run(
        &self,
        store: &dyn RetentionStore,
        stop: &CancellationToken,
        mut progress: impl FnMut(Pruned) + Send,
    ) -> Result<Pruned, StoreError> {
        let mut total = Pruned::default();
        let mut cursor = None;
        let mut conflicts = 0;
        let mut has_records = true;
        while !stop.is_cancelled() {
            let started = Instant::now();
            let batch = if has_records {
                store.prune_records(self, &mut cursor).await
            } else {
                store.prune_attempts(self).await
            };
            match batch {
                Ok(records) if has_records => {
                    total.records += records;
                    has_records = cursor.is_some();
                    conflicts = 0;
                }
                Ok(attempts) => {
                    total.attempts += attempts;
                    if attempts == 0 || self.dry_run {
                        break;
                    }
                    conflicts = 0;
                }
                Err(error) if error.fault() == Fault::Conflict && conflicts < MAX_CONFLICTS => conflicts += 1,
                Err(error) => return Err(error),
            }
            progress(total);
            if !self.dry_run {
                stop.run_until_cancelled(sleep(started.elapsed() * PAUSE_FACTOR)).await;
            }
        }
        Ok(total)
    }
}
