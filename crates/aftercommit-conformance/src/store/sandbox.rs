//! The environment of one store test.

use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_inbox::InboxStore;
use async_trait::async_trait;

/// An action that a handler performs on its connection.
///
/// An effect is a row in a table that the sandbox creates. The table must have no unique key, which would hide
/// duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Act<'a> {
    /// Writes an effect.
    Effect(&'a str),
    /// Writes an effect in a nested driver transaction and commits it.
    Nested(&'a str),
    /// Writes an effect in a nested driver transaction and rolls it back.
    NestedUndone(&'a str),
    /// Runs an invalid statement and returns its error.
    Fail,
    /// Returns an error whose text mentions deadlocks and lost connections, but whose code is unrelated.
    Misleading,
    /// Sends ROLLBACK as SQL text.
    Rollback,
    /// Sends COMMIT as SQL text.
    Commit,
    /// Sends COMMIT, then BEGIN, as SQL text; the second even if the first fails.
    CommitAndBegin,
    /// Deletes a claim from the inbox table.
    DeleteClaim {
        /// The consumer name.
        consumer: &'a str,
        /// The message id.
        id: &'a str,
    },
    /// Runs a statement whose failure ends the transaction, and returns its error.
    EndInStatement,
    /// Writes a row that violates a deferred constraint.
    RefuseAtCommit,
    /// Turns off durability for this transaction's commit.
    UnsafeCommit,
    /// Returns a serialization failure whose text is not in English.
    ForeignConflict,
}

/// Which part of the next COMMIT is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The request, so the database does not commit.
    Request,
    /// The response, after the database has committed.
    Answer,
}

/// One row of the attempts table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempts {
    /// The consumer name.
    pub consumer: String,
    /// The message id.
    pub id: String,
    /// The number of recorded failures.
    pub failures: u32,
    /// The number of recorded starts.
    pub starts: u32,
    /// The last error.
    pub last_error: Option<String>,
}

/// The environment of one test: creates stores, inspects the database and injects failures.
///
/// Methods that belong to an [`Ability`](super::Ability) have no working default: implement them, or list the ability in
/// [`StoreFixture::absent`](super::StoreFixture::absent) and they are never called.
///
/// # Errors
/// A method returns an error if it cannot perform its operation. `migrate` returns the store's error. `act` returns the
/// driver's error, directly or as a source.
///
/// # Cancel safety
/// `migrate` and `act` are as cancel safe as the store and the driver. `pretend_newer`, `kill` and `tear_down` may take
/// effect in part if cancelled. The others must be cancel safe.
#[async_trait]
pub trait StoreSandbox<S: InboxStore>: Send + Sync {
    /// Creates a store with its own pool of `connections`, without migrating. All stores of a sandbox share the same
    /// tables.
    ///
    /// A pool of one connection must time out within a few seconds when exhausted.
    async fn store(&self, connections: u32) -> Result<S, BoxError>;

    /// Runs the store's migrations.
    async fn migrate(&self, store: &S) -> Result<(), BoxError>;

    /// Performs `act` on a handler's connection.
    async fn act(&self, db: &mut S::Connection, act: Act<'_>) -> Result<(), BoxError>;

    /// Returns the committed effects, sorted, read over a separate connection.
    async fn effects(&self) -> Result<Vec<String>, BoxError>;

    /// Returns the committed claims as `(consumer, id)`, sorted, read over a separate connection.
    async fn claims(&self) -> Result<Vec<(String, String)>, BoxError>;

    /// Returns the rows of the attempts table, read over a separate connection.
    async fn attempts(&self) -> Result<Vec<Attempts>, BoxError>;

    /// Returns how many transactions the sandbox's stores have open, according to the database.
    async fn open_transactions(&self) -> Result<usize, BoxError>;

    /// Creates stores whose commits are not durable, each with the setting that its check error must name.
    async fn unsafe_stores(&self) -> Result<Vec<(&'static str, S)>, BoxError>;

    /// Records a newer schema version in the migrations table.
    async fn pretend_newer(&self) -> Result<(), BoxError>;

    /// Terminates the connections of the sandbox's stores from the server side.
    async fn kill(&self) -> Result<(), BoxError> {
        Err(cannot("kill connections"))
    }

    /// Creates a store whose next COMMIT loses its request or its response.
    async fn losing(&self, lost: Lost) -> Result<S, BoxError> {
        Err(cannot(&format!("lose the {lost:?} of a COMMIT")))
    }

    /// Removes the test's resources. Called after the test body, whether it passed or failed.
    async fn tear_down(&self) -> Result<(), BoxError> {
        Ok(())
    }

    /// How long a test waits for an expected event.
    fn patience(&self) -> Duration {
        Duration::from_secs(60)
    }
}

fn cannot(what: &str) -> BoxError {
    format!("this sandbox cannot {what}: implement the method or declare the ability absent").into()
}
