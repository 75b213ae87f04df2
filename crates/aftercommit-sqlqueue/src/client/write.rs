//! Write operations and the queue in which they wait for a transaction.

use std::collections::VecDeque;

use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;
use tokio::sync::oneshot;

use crate::error::FileError;

/// A write operation. It may run more than once, each time in a new transaction.
#[async_trait]
pub(crate) trait Write: Send + 'static {
    type Answer: Send;

    /// Whether to skip the write if its caller is no longer waiting.
    const NEEDS_LISTENER: bool = false;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<Self::Answer, sqlx::Error>;

    /// Whether this result means that a message may have become visible.
    fn makes_visible(_answer: &Self::Answer) -> bool {
        false
    }
}

/// A type-erased [`Write`] and its result.
#[async_trait]
pub(super) trait Job: Send {
    fn is_wanted(&self) -> bool;
    async fn run(&mut self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error>;
    fn makes_visible(&self) -> bool;
    fn finish(self: Box<Self>, outcome: Result<(), FileError>);
}

pub(super) struct Waiting<W: Write> {
    pub(super) write: W,
    pub(super) answer: Option<W::Answer>,
    pub(super) listener: oneshot::Sender<Result<W::Answer, FileError>>,
}

#[async_trait]
impl<W: Write + Sync> Job for Waiting<W> {
    fn is_wanted(&self) -> bool {
        !W::NEEDS_LISTENER || !self.listener.is_closed()
    }

    async fn run(&mut self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        self.answer = Some(self.write.run(conn).await?);
        Ok(())
    }

    fn makes_visible(&self) -> bool {
        self.answer.as_ref().is_some_and(W::makes_visible)
    }

    fn finish(self: Box<Self>, outcome: Result<(), FileError>) {
        let Self { answer, listener, .. } = *self;
        let answer = match (outcome, answer) {
            (Ok(()), Some(answer)) => Ok(answer),
            (Err(error), _) => Err(error),
            // The job never ran. Dropping the sender reports that to the caller.
            (Ok(()), None) => return,
        };
        // The caller may have been cancelled.
        let _ = listener.send(answer);
    }
}

/// The writes that wait for a transaction.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) jobs: VecDeque<Box<dyn Job>>,
    pub(super) has_writer: bool,
}
