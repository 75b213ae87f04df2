//! Group commit: concurrent writes share one transaction and one disk sync.

use std::sync::Arc;

use sqlx::sqlite::SqliteConnection;
use tokio::sync::oneshot;

use super::slot::ConnectionSlot;
use super::write::{Job, Waiting, Write};
use super::{File, open};
use crate::error::{FileError, FileFault};

/// The maximum number of writes per transaction. Other processes wait for the lock meanwhile.
const MAX_JOBS: usize = 100;

/// The one task that runs a file's writes. It ends when the queue is empty.
struct Writer {
    file: Arc<File>,
    is_done: bool,
}

impl Writer {
    async fn run(mut self) {
        while let Some(jobs) = self.next_jobs() {
            self.file.commit(jobs).await;
        }
    }

    fn next_jobs(&mut self) -> Option<Vec<Box<dyn Job>>> {
        let mut queue = self.file.waiting.lock();
        let count = queue.jobs.len().min(MAX_JOBS);
        self.is_done = count == 0;
        queue.has_writer = !self.is_done;
        queue.has_writer.then(|| queue.jobs.drain(..count).collect())
    }
}

impl Drop for Writer {
    /// The file can outlive this task's runtime. The waiting writes then fail, and the next one starts a new task.
    fn drop(&mut self) {
        if !self.is_done {
            let abandoned = std::mem::take(&mut *self.file.waiting.lock());
            drop(abandoned);
        }
    }
}

/// A failed transaction. `rolled_back` means that it failed before `COMMIT`.
struct Failed {
    error: FileError,
    rolled_back: bool,
}

impl File {
    /// Writes and waits for the disk sync. Cancelling does not abort a write that has started.
    pub(crate) async fn write<W: Write + Sync>(self: &Arc<Self>, write: W) -> Result<W::Answer, FileError> {
        let (listener, answer) = oneshot::channel();
        let job = Box::new(Waiting { write, answer: None, listener });
        let had_writer = {
            let mut queue = self.waiting.lock();
            queue.jobs.push_back(job);
            std::mem::replace(&mut queue.has_writer, true)
        };
        if !had_writer {
            // A separate task, so that cancelling the caller cannot leave a transaction open.
            tokio::spawn(Writer { file: Arc::clone(self), is_done: false }.run());
        }
        answer.await.unwrap_or_else(|_| Err(FileError::new(&self.path, FileFault::Interrupted)))
    }

    async fn commit(&self, mut jobs: Vec<Box<dyn Job>>) {
        let mut slot = self.writer.lock().await;
        jobs.retain(|job| job.is_wanted());
        match self.transaction(&mut slot, &mut jobs).await {
            // One job may be too large for the disk or for SQLite. Retry separately, so that the others succeed.
            Err(failed) if failed.rolled_back && jobs.len() > 1 && failed.error.may_be_job_specific() => {
                for job in jobs {
                    let mut alone = vec![job];
                    let outcome = self.transaction(&mut slot, &mut alone).await;
                    self.finish(alone, outcome);
                }
            }
            outcome => self.finish(jobs, outcome),
        }
    }

    fn finish(&self, jobs: Vec<Box<dyn Job>>, outcome: Result<(), Failed>) {
        let outcome = outcome.map_err(|failed| failed.error);
        let makes_visible = outcome.is_ok() && jobs.iter().any(|job| job.makes_visible());
        for job in jobs {
            job.finish(outcome.clone());
        }
        if makes_visible {
            self.changes.send_modify(|count| *count = count.wrapping_add(1));
        }
    }

    async fn transaction(&self, slot: &mut ConnectionSlot, jobs: &mut [Box<dyn Job>]) -> Result<(), Failed> {
        if jobs.is_empty() {
            return Ok(());
        }
        let mut conn =
            slot.take(&self.path, self.busy).await.map_err(|error| Failed { error, rolled_back: true })?;
        let (error, rolled_back) = match run_jobs(&mut conn, jobs).await {
            Ok(()) => match sqlx::raw_sql("COMMIT").execute(&mut conn).await {
                Ok(_) => {
                    return slot
                        .put_back(&self.path, conn)
                        .map_err(|error| Failed { error, rolled_back: false });
                }
                Err(error) => (error, false),
            },
            Err(error) => (error, true),
        };
        // Closing rolls back the transaction.
        open::close(conn).await;
        Err(Failed { error: FileError::of(&self.path, error), rolled_back })
    }
}

/// Takes the write lock immediately: upgrading a read transaction would fail without waiting.
async fn run_jobs(conn: &mut SqliteConnection, jobs: &mut [Box<dyn Job>]) -> Result<(), sqlx::Error> {
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut *conn).await?;
    for job in jobs {
        job.run(conn).await?;
    }
    Ok(())
}

impl FileError {
    const fn may_be_job_specific(&self) -> bool {
        matches!(self.fault, FileFault::Full | FileFault::Other)
    }
}
