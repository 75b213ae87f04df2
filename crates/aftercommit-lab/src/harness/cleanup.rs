//! What is removed after a run, and what is said where that is not possible.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::timeout;

use super::Stage;
use crate::LabError;
use crate::error::timed_out;

/// How long one server may take to remove what is on it.
const REMOVAL: Duration = Duration::from_secs(15);

/// Whether there may be something.
#[derive(Default)]
pub(super) struct Made {
    pub(super) queue: AtomicBool,
    pub(super) tables: AtomicBool,
}

impl Stage<'_> {
    /// Removes it all, at both servers at once: that one of them does not answer must not keep the other one's.
    pub(super) async fn tear_down(&self) -> Result<(), LabError> {
        let broker = async {
            match &self.outside {
                Some(outside) => gone(outside.remove(), &self.made.queue).await,
                None => Ok(()),
            }
        };
        let database = async {
            match &self.ledger {
                Some(ledger) => gone(ledger.remove(), &self.made.tables).await,
                None => Ok(()),
            }
        };
        let (broker, database) = tokio::join!(broker, database);
        broker.and(database)
    }

    /// Says why something may be left, what, and how a person removes it.
    pub(super) fn tell_what_is_left(&self, error: Option<&LabError>) {
        let Some(error) = error else {
            return;
        };
        if !matches!(error, LabError::Interrupted) {
            self.watch.step(&format!("not removed: {}", aftercommit_diagnostics::describe(error)));
        }
        let left = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        let queues = self.outside.as_ref().filter(|_| left(&self.made.queue));
        let tables = self.ledger.as_ref().filter(|_| left(&self.made.tables));
        let queues = queues.map(|outside| outside.belongings()).unwrap_or_default();
        let tables = tables.map(|ledger| ledger.belongings()).unwrap_or_default();
        for belonging in queues.into_iter().chain(tables) {
            self.watch.step(&format!("left behind: {belonging}"));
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
async fn gone(
    removing: impl Future<Output = Result<(), LabError>>,
    made: &AtomicBool,
) -> Result<(), LabError> {
    if !made.load(Ordering::Relaxed) {
        return Ok(());
    }
    let what = || format!("removing what the run made took over {REMOVAL:?}");
    timeout(REMOVAL, removing).await.unwrap_or_else(|_| Err(LabError::doing(what())(timed_out())))?;
    made.store(false, Ordering::Relaxed);
    Ok(())
}
