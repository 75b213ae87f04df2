//! Deletes a run's resources, and reports those that remain.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_diagnostics::command::CommandError;
use tokio::time::timeout;

use super::Harness;
use crate::error::timed_out;

/// The timeout for each server.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Which resources may exist.
#[derive(Default)]
pub(super) struct Created {
    pub(super) queue: AtomicBool,
    pub(super) tables: AtomicBool,
}

impl Harness<'_> {
    /// Cleans up broker and database concurrently, so that an unresponsive one does not block the other.
    pub(super) async fn tear_down(&self) -> Result<(), CommandError> {
        let broker = remove_if_created(self.admin.remove(), &self.created.queue);
        let database = remove_if_created(self.db.remove(), &self.created.tables);
        let (broker, database) = tokio::join!(broker, database);
        broker.and(database)
    }

    /// Reports why cleanup failed, and each remaining resource with the command that deletes it.
    pub(super) fn report_leftovers(&self, error: Option<&CommandError>) {
        let Some(error) = error else {
            return;
        };
        if !matches!(error, CommandError::Interrupted) {
            self.watch.step(&format!("cleanup failed: {error}"));
        }
        let queues = self.created.queue.load(Ordering::Relaxed).then(|| self.admin.resources());
        let tables = self.created.tables.load(Ordering::Relaxed).then(|| self.db.resources());
        for resource in queues.into_iter().chain(tables).flatten() {
            self.watch.step(&format!("left behind: {resource}"));
        }
    }
}

/// Clears `created` on success.
async fn remove_if_created(
    removing: impl Future<Output = Result<(), CommandError>>,
    created: &AtomicBool,
) -> Result<(), CommandError> {
    if !created.load(Ordering::Relaxed) {
        return Ok(());
    }
    let late = |_| timed_out(format!("cleanup took longer than {CLEANUP_TIMEOUT:?}"));
    timeout(CLEANUP_TIMEOUT, removing).await.map_err(late)??;
    created.store(false, Ordering::Relaxed);
    Ok(())
}
