//! The store suite's fixture and its optional abilities.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_inbox::InboxStore;
use async_trait::async_trait;

use super::sandbox::StoreSandbox;

/// An optional feature of a database or its fixture. Each test lists the ones it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Ability {
    /// A failed statement aborts the whole transaction.
    FailedTransactions,
    /// A failed statement can end the transaction ([`Act::EndInStatement`](super::Act)).
    EndInStatement,
    /// The database rejects every COMMIT except the store's own.
    GuardedCommit,
    /// Constraints can be checked at COMMIT ([`Act::RefuseAtCommit`](super::Act)).
    DeferredConstraints,
    /// A transaction can turn off the durability of its commit ([`Act::UnsafeCommit`](super::Act)).
    UnsafeTransactions,
    /// SQL can raise any error code with any text ([`Act::ForeignConflict`](super::Act)).
    RaisedCodes,
    /// [`StoreSandbox::kill`].
    Kill,
    /// [`StoreSandbox::losing`].
    LostAnswers,
    /// A handler's COMMIT or ROLLBACK breaks the transaction. Without it, the database refuses them and the transaction continues.
    EndByHandler,
    /// The tables are created by versioned migrations ([`StoreSandbox::pretend_newer`]).
    Migrations,
    /// A setting of the database can turn durability off ([`StoreSandbox::unsafe_stores`]).
    UnsafeSettings,
}

/// The database under test. Creates a [`StoreSandbox`] for each test.
#[async_trait]
pub trait StoreFixture<S: InboxStore>: Send + Sync + 'static {
    /// Creates a sandbox for the test named `trial`, in a separate schema or file.
    /// Every fixture must implement it.
    ///
    /// # Errors
    /// If the server is unavailable, which fails the test. The error should name the server and how to start it.
    ///
    /// # Cancel safety
    /// Cancelling may leave resources on the server.
    async fn sandbox(&self, trial: &str) -> Result<Arc<dyn StoreSandbox<S>>, BoxError>;

    /// The abilities that this database or fixture lacks, each with a reason. Tests that need one are reported as
    /// absent.
    fn absent(&self) -> Vec<(Ability, &'static str)> {
        Vec::new()
    }

    /// The timeout for one whole test.
    fn deadline(&self) -> Duration {
        Duration::from_secs(300)
    }
}
