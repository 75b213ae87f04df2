//! The database fixture of the outbox and relay suites.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_outbox::{OutboxAdmin, OutboxStore};
use async_trait::async_trait;

/// The database under test. Creates an [`OutboxSandbox`] for each test.
#[async_trait]
pub trait OutboxFixture<S: OutboxStore>: Send + Sync + 'static {
    /// Creates a separate schema or file with the outbox tables for the test named `trial`.
    /// Every fixture must implement it.
    ///
    /// # Errors
    /// If the server is unavailable, which fails the test. The error should name the server and how to start it.
    ///
    /// # Cancel safety
    /// Cancelling may leave resources on the server.
    async fn sandbox(&self, trial: &str) -> Result<Arc<dyn OutboxSandbox<S>>, BoxError>;

    /// The reason why the database cannot run write transactions in parallel, if it cannot. Tests that need them are
    /// reported as absent.
    fn one_writer(&self) -> Option<&'static str> {
        None
    }
}

/// The database of one test.
///
/// # Errors
/// A method returns an error if it cannot perform its operation, which fails the test.
///
/// # Cancel safety
/// `store`, `writer` and `rows` must be cancel safe. The others may take effect, or leave resources on the server, if
/// cancelled.
#[async_trait]
pub trait OutboxSandbox<S: OutboxStore>: Send + Sync {
    /// Creates a store with its own connections, like a separate process.
    async fn store(&self) -> Result<S, BoxError>;

    /// Returns the store's administration interface.
    fn admin<'a>(&self, store: &'a S) -> &'a dyn OutboxAdmin;

    /// Opens an application connection. With `in_transaction`, starts a transaction through the driver's `begin`.
    async fn writer(&self, in_transaction: bool) -> Result<Box<dyn Writer<S>>, BoxError>;

    /// Inserts an event as an external program would: an INSERT that sets only destination, payload and headers.
    async fn insert(&self, destination: &str, payload: &str, headers: &str) -> Result<(), BoxError>;

    /// Simulates elapsed time by moving every stored lease, delay and timestamp back by `time`.
    async fn pass(&self, time: Duration) -> Result<(), BoxError>;

    /// Returns all events in insertion order, read over a connection that no store uses.
    async fn rows(&self) -> Result<Vec<Row>, BoxError>;

    /// Removes the test's resources. The outbox suite calls it whether the test passed or failed.
    async fn tear_down(&self) -> Result<(), BoxError> {
        Ok(())
    }
}

/// An application connection on which events are appended.
#[async_trait]
pub trait Writer<S: OutboxStore>: Send {
    /// The driver's connection.
    fn connection(&mut self) -> &mut S::Connection;

    /// Commits or rolls back the transaction.
    ///
    /// # Errors
    /// The driver's error.
    ///
    /// # Cancel safety
    /// As cancel safe as the driver.
    async fn end(self: Box<Self>, commit: bool) -> Result<(), BoxError>;
}

/// One row of the outbox table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The event id.
    pub id: String,
    /// `pending`, `processing`, `published` or `failed`.
    pub status: String,
    /// The number of failed attempts.
    pub attempts: i64,
    /// The number of times it was claimed.
    pub claims: i64,
    /// The last error.
    pub last_error: Option<String>,
}
