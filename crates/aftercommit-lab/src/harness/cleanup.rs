//! Deletes a run's resources, and reports those that remain.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::timeout;

use super::Harness;
use crate::LabError;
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
    pub(super) async fn tear_down(&self) -> Result<(), LabError> {
        let broker = async {
            match &self.admin {
                Some(admin) => remove_if_created(admin.remove(), &self.created.queue).await,
                None => Ok(()),
            }
        };
        let database = async {
            match &self.db {
                Some(db) => remove_if_created(db.remove(), &self.created.tables).await,
                None => Ok(()),
            }
        };
        let (broker, database) = tokio::join!(broker, database);
        broker.and(database)
    }

    /// Reports why cleanup failed, and each remaining resource with the command that deletes it.
    pub(super) fn report_leftovers(&self, error: Option<&LabError>) {
        let Some(error) = error else {
            return;
        };
        if !matches!(error, LabError::Interrupted) {
            self.watch.step(&format!("cleanup failed: {}", aftercommit_diagnostics::describe(error)));
        }
        let left = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        let queues = self.admin.as_ref().filter(|_| left(&self.created.queue));
        let tables = self.db.as_ref().filter(|_| left(&self.created.tables));
        let queues = queues.map(|admin| admin.resources()).unwrap_or_default();
        let tables = tables.map(|db| db.resources()).unwrap_or_default();
        for resource in queues.into_iter().chain(tables) {
            self.watch.step(&format!("left behind: {resource}"));
        }
    }

    /// Needs no server, so it also runs after an aborted cleanup.
    pub(super) fn remove_files(&mut self) -> Result<(), LabError> {
        let Some(path) = self.files.path().map(|path| path.display().to_string()) else {
            return Ok(());
        };
        self.files.remove().map_err(|error| {
            self.watch.step(&format!("left behind: the directory {path}; remove it with: rm -r '{path}'"));
            LabError::doing(format!("removing the directory {path}"))(error)
        })
    }
}

/// Clears `created` on success.
async fn remove_if_created(
    removing: impl Future<Output = Result<(), LabError>>,
    created: &AtomicBool,
) -> Result<(), LabError> {
    if !created.load(Ordering::Relaxed) {
        return Ok(());
    }
    let what = || format!("cleanup took longer than {CLEANUP_TIMEOUT:?}");
    timeout(CLEANUP_TIMEOUT, removing).await.unwrap_or_else(|_| Err(LabError::doing(what())(timed_out())))?;
    created.store(false, Ordering::Relaxed);
    Ok(())
}
