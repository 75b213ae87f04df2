//! The client's end of a connection: round trips, and the statements of handlers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::{ConsumerName, MessageId, StoreError};
use tokio::sync::OwnedSemaphorePermit;

use crate::database::{Database, Loss, Reply, Statement};
use crate::engine::Engine;
use crate::error::{ConnectionId, Error, Executed};
use crate::server::{Response, Rows, Work};

/// The client's timeout for the store's own statements. Those on a handler's connection have none.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(35);

/// Statements that the server can keep, and run again after a wait for a lock.
pub(crate) trait Statements<T>: FnMut(&mut Engine) -> Executed<T> + Send + 'static {}

impl<T, F: FnMut(&mut Engine) -> Executed<T> + Send + 'static> Statements<T> for F {}

/// SQL with which a handler can interfere with its transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Command {
    /// `BEGIN`.
    Begin,
    /// `COMMIT`, which fails and rolls back in a batch.
    Commit,
    /// `ROLLBACK`.
    Rollback,
    /// Creates a savepoint.
    Savepoint,
    /// Releases the innermost savepoint.
    Release,
    /// Rolls back to the innermost savepoint, and releases it.
    RollbackToSavepoint,
    /// A statement that fails, and thereby aborts the transaction.
    Invalid,
    /// Deletes a claim or an inbox record.
    DeleteRecord(ConsumerName, MessageId),
}

/// The connection that a handler receives, inside its transaction.
#[derive(Debug)]
pub struct Connection {
    database: Database,
    id: ConnectionId,
    /// From the start of a batch until the store ends it, nothing else commits.
    pub(crate) is_in_batch: bool,
    pub(crate) has_handler_committed: bool,
    _pool_slot: OwnedSemaphorePermit,
}

impl Connection {
    pub(crate) const fn new(database: Database, id: ConnectionId, pool_slot: OwnedSemaphorePermit) -> Self {
        Self { database, id, is_in_batch: false, has_handler_committed: false, _pool_slot: pool_slot }
    }

    /// Makes a business write, which the [observer](Database::set_observer) receives when the transaction commits.
    ///
    /// # Errors
    /// [`StoreError`] if the connection is lost or the transaction has failed.
    ///
    /// # Cancel safety
    /// The write may or may not have been made. The connection stays usable.
    pub async fn write(&mut self, value: impl Into<String>) -> Result<(), StoreError> {
        let (value, has_run) = (value.into(), Arc::new(AtomicBool::new(false)));
        let write = {
            let (value, has_run) = (value.clone(), Arc::clone(&has_run));
            move |db: &mut Engine| {
                db.write(value.clone());
                has_run.store(true, Ordering::Relaxed);
                Ok(())
            }
        };
        self.run("write", write).await.inspect_err(|error| {
            // The server reports the writes that it ran when it closes their connection.
            if !has_run.load(Ordering::Relaxed) {
                let cause = std::error::Error::source(error).and_then(|source| source.downcast_ref());
                self.database.server().engine.report_lost(
                    self.id.1,
                    [value],
                    matches!(cause, Some(Error::IdleTimeout)),
                );
            }
        })
    }

    /// Runs a command without the store's knowledge.
    ///
    /// # Errors
    /// [`StoreError`] if the connection is lost or the command fails.
    ///
    /// # Cancel safety
    /// As [`write`](Self::write).
    pub async fn execute(&mut self, command: Command) -> Result<(), StoreError> {
        let (name, commits, is_in_batch) = ("command", command == Command::Commit, self.is_in_batch);
        let execute = move |db: &mut Engine| {
            let commits_claims = commits && db.expect_intact().is_ok();
            match &command {
                Command::Begin => _ = db.begin(),
                Command::Commit if is_in_batch => {
                    db.roll_back();
                    return Err(Error::GuardedCommit.into());
                }
                Command::Commit => db.commit(),
                Command::Rollback => db.roll_back(),
                Command::Savepoint => db.savepoint()?,
                Command::Release => db.release_savepoint()?,
                Command::RollbackToSavepoint => db.roll_back_savepoint()?,
                Command::Invalid => return Err(Error::InvalidStatement.into()),
                Command::DeleteRecord(consumer, id) => db.records.delete(&(consumer.clone(), id.clone()))?,
            }
            Ok(commits_claims)
        };
        let response = self.query(Statement { name, commits }, Duration::MAX, execute).await;
        self.has_handler_committed |= response.map_err(|error| error.in_call(name, Error::of_statement))?;
        Ok(())
    }

    /// Runs statements in the handler's transaction.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        name: &'static str,
        mut statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        let is_in_batch = self.is_in_batch;
        let response = self.query(Statement { name, commits: false }, Duration::MAX, move |db| {
            db.expect_not_failed()?;
            if is_in_batch && !db.transaction.is_marked {
                return Err(Error::GuardedCommit.into());
            }
            statements(db)
        });
        response.await.map_err(|error| error.in_call(name, Error::of_statement))
    }

    /// Reads committed rows, which never waits for a lock.
    pub(crate) async fn read<T>(
        &self,
        name: &'static str,
        read: impl FnOnce(&Engine) -> T,
    ) -> Result<T, Error> {
        let reply = self.send(Statement { name, commits: false }, RESPONSE_TIMEOUT).await?;
        let rows = {
            let mut server = self.database.server();
            server.expect_open(self.id)?;
            read(server.committed())
        };
        self.receive(reply, RESPONSE_TIMEOUT).await.map(|()| rows)
    }

    pub(crate) async fn query<T: Send + 'static>(
        &self,
        statement: Statement,
        timeout: Duration,
        mut statements: impl Statements<T>,
    ) -> Result<T, Error> {
        let rows =
            self.round_trip(statement, timeout, Box::new(move |db| Ok(Box::new(statements(db)?)))).await?;
        rows.downcast().map(|rows| *rows).map_err(|_| Error::InvalidStatement)
    }

    async fn round_trip(&self, statement: Statement, timeout: Duration, work: Work) -> Result<Rows, Error> {
        let reply = self.send(statement, timeout).await?;
        let immediate = loop {
            {
                let mut server = self.database.server();
                if server.wait_of(self.id).is_none() {
                    server.submit(self.id, work)?;
                    break server.wait_of(self.id).is_none().then(|| server.take_response(self.id));
                }
            }
            // The statement of a cancelled handler is still running.
            self.until_ready().await;
        };
        let Response { result, waited } = if let Some(response) = immediate {
            response?
        } else {
            self.until_ready().await;
            self.database.server().take_response(self.id)?
        };
        self.receive(reply, timeout.saturating_sub(waited)).await.and(result)
    }

    async fn until_ready(&self) {
        loop {
            let Some((changed, deadline)) = self.database.server().wait_of(self.id) else { return };
            // The server has work to do at the deadline, so reaching it is no error.
            let _ = tokio::time::timeout_at(deadline, changed.notified()).await;
        }
    }

    async fn send(&self, statement: Statement, timeout: Duration) -> Result<Reply, Error> {
        let reply = self.database.intercept(statement);
        // Without latency, a client that always has work would otherwise never yield.
        tokio::task::coop::consume_budget().await;
        self.transmit(reply, Loss::Request, timeout).await.map(|()| reply)
    }

    async fn receive(&self, reply: Reply, timeout: Duration) -> Result<(), Error> {
        self.transmit(reply, Loss::Response, timeout.saturating_sub(reply.latency / 2)).await
    }

    /// The timeout does not count the time for which the client is frozen, because it then finds the response in its socket.
    async fn transmit(&self, reply: Reply, direction: Loss, timeout: Duration) -> Result<(), Error> {
        let delay = reply.latency / 2;
        if !delay.is_zero() {
            tokio::time::sleep(delay.min(timeout)).await;
        }
        if delay > timeout {
            return Err(Error::ResponseTimeout);
        }
        if reply.loss == Some(direction) {
            self.database.server().close(self.id);
            return Err(Error::ConnectionLost);
        }
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.database.server().close(self.id);
    }
}
