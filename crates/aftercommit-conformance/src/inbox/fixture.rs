//! The database fixture of the inbox suite.

use std::sync::Arc;

use async_trait::async_trait;

use aftercommit_core::{BoxError, Failure, Message};
use aftercommit_inbox::InboxStore;

/// The database under test. Creates an [`InboxSandbox`] for each test.
#[async_trait]
pub trait InboxFixture: Send + Sync + 'static {
    /// The store under test.
    type Store: InboxStore;

    /// The database's name, as returned by [`InboxStore::product`].
    fn product(&self) -> &'static str;

    /// The reason why the database cannot run write transactions in parallel, if it cannot. Tests that need them are
    /// reported as absent.
    fn one_writer(&self) -> Option<&'static str> {
        None
    }

    /// Creates a separate schema or file for the test named `trial`, with the inbox tables and an empty table of
    /// [`Effect`]s.
    ///
    /// # Errors
    /// If the server is unavailable, which fails the test. The error should name the server and how to start it.
    ///
    /// # Cancel safety
    /// Cancelling may leave resources on the server.
    async fn open(&self, trial: &str) -> Result<Arc<dyn InboxSandbox<Self::Store>>, BoxError>;
}

/// A row that a test handler writes. Its table must have no unique key, which would hide duplicates.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Effect {
    /// The consumer whose handler wrote the row.
    pub consumer: String,
    /// The message id.
    pub id: Vec<u8>,
    /// Free text, usually the message body.
    pub note: String,
}

const NO_FAILURE_TABLE: &str = "this sandbox cannot access a failure table; implement the method";

/// The database of one test.
///
/// # Errors
/// A method returns an error if it cannot perform its operation. Methods that take a connection convert the driver's
/// error with `?`, as a handler would.
///
/// # Cancel safety
/// Methods that take a connection are as cancel safe as the driver. Cancelling `tear_down` may leave resources on the
/// server. The others must be cancel safe.
#[async_trait]
pub trait InboxSandbox<S: InboxStore>: Send + Sync {
    /// Creates a store with its own connections, like a separate process.
    async fn store(&self) -> Result<S, BoxError>;

    /// Inserts an effect on the handler's connection.
    async fn record(&self, db: &mut S::Connection, effect: &Effect) -> Result<(), Failure>;

    /// Runs a failing statement that aborts or ends the transaction. Always returns an error.
    async fn abort_transaction(&self, db: &mut S::Connection) -> Result<(), Failure>;

    /// Runs a statement without parameters, bypassing the driver's transaction tracking.
    async fn raw(&self, db: &mut S::Connection, sql: &'static str) -> Result<(), Failure>;

    /// Returns all effects in insertion order, read over a connection that no store uses.
    async fn effects(&self) -> Result<Vec<Effect>, BoxError>;

    /// Returns the consumer and id of every inbox record.
    async fn handled(&self) -> Result<Vec<(String, String)>, BoxError>;

    /// Returns the total of recorded failures over all messages.
    async fn failures(&self) -> Result<u64, BoxError>;

    /// Counts the failure table's rows that are not dead letters, and the leased keys that have no such row. A consumer releases a
    /// key only after it has updated its metrics.
    async fn waiting(&self) -> Result<u64, BoxError> {
        Err(NO_FAILURE_TABLE.into())
    }

    /// Returns the failure table's dead letters, oldest first, [marked](aftercommit_core::driver::Diagnostics::mark) with their diagnostics.
    async fn dead_letters(&self) -> Result<Vec<Message>, BoxError> {
        Err(NO_FAILURE_TABLE.into())
    }

    /// Makes the failure table's retries due.
    async fn end_delays(&self) -> Result<(), BoxError> {
        Err(NO_FAILURE_TABLE.into())
    }

    /// Removes the test's resources.
    async fn tear_down(&self) -> Result<(), BoxError> {
        Ok(())
    }
}
