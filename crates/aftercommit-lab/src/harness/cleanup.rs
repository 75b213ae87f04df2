//! What is removed after a run, and what is said where that is not possible.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::timeout;

use super::Harness;
use crate::LabError;
use crate::error::timed_out;

/// How long one server may take to remove what is on it.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether there may be something.
#[derive(Default)]
pub(super) struct Created {
    pub(super) queue: AtomicBool,
    pub(super) tables: AtomicBool,
}

impl Harness<'_> {
    /// Removes it all, at both servers at once: that one of them does not answer must not keep the other one's.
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

    /// Says why something may be left, what, and how a person removes it.
    pub(super) fn report_leftovers(&self, error: Option<&LabError>) {
        let Some(error) = error else {
            return;
        };
        if !matches!(error, LabError::Interrupted) {
            self.watch.step(&format!("not removed: {}", aftercommit_diagnostics::describe(error)));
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

    /// The run's own files; nobody has to answer for that.
    pub(super) fn remove_files(&mut self) -> Result<(), LabError> {
        let Some(path) = self.files.path().map(|path| path.display().to_string()) else {
            return Ok(());
        };
        self.files.remove().map_err(|error| {
            self.watch.step(&format!("left behind: the folder {path}; remove it with: rm -r '{path}'"));
            LabError::doing(format!("removing the folder {path}"))(error)
        })
    }
}

/// Removes, and notes that nothing is there any more.
async fn remove_if_created(
    removing: impl Future<Output = Result<(), LabError>>,
    created: &AtomicBool,
) -> Result<(), LabError> {
    if !created.load(Ordering::Relaxed) {
        return Ok(());
    }
    let what = || format!("removing what the run made took over {CLEANUP_TIMEOUT:?}");
    timeout(CLEANUP_TIMEOUT, removing).await.unwrap_or_else(|_| Err(LabError::doing(what())(timed_out())))?;
    created.store(false, Ordering::Relaxed);
    Ok(())
}
