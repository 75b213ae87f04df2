//! The tests that the consumer must pass on every combination of broker and database.
//!
//! Provide a [`BrokerFixture`] for the broker and [`Books`] for the database. The tests start a real consumer, publish
//! to it, inject failures and count the handler's [`Effect`]s over a separate connection.
//!
//! ```ignore
//! fn main() -> std::process::ExitCode {
//!     aftercommit_conformance::inbox::main(&broker, &books, runtime)
//! }
//! ```

mod books;
pub(crate) mod case;
mod consumer;
mod context;
mod lease_probe;
mod probe;
mod recorder;
mod storage;
mod trials;

pub use books::{Books, Effect, Ledger};
pub(crate) use context::{id, tick};
pub(crate) use recorder::TestRecorder;

use std::process::ExitCode;
use std::sync::Arc;

use aftercommit_core::FailureStorage;
use aftercommit_inbox::{InboxAdmin, LeaseStore};
use tokio::runtime::Runtime;

use self::case::Case;
use self::context::TestContext;
use crate::broker::{Ability, BrokerFixture};
use crate::trial::{self, Trial};

/// Returns every test of the suite, bound to a broker and a database.
pub fn trials<B: Books>(broker: &Arc<dyn BrokerFixture>, books: &Arc<B>) -> Vec<Trial> {
    bind_all(trials::all(), FailureStorage::Broker, broker, books)
}

/// Returns the tests of lease mode and retention, for a store that supports both.
pub fn lease_and_retention_trials<B: Books>(broker: &Arc<dyn BrokerFixture>, books: &Arc<B>) -> Vec<Trial>
where
    B::Store: LeaseStore + InboxAdmin + Clone,
{
    bind_all(trials::lease_and_retention(), FailureStorage::Broker, broker, books)
}

/// Returns all of the above with failures in the database, and the tests of the switch to that storage. The [`Ledger`] must
/// implement the methods for the failure table.
pub fn stored_failure_trials<B: Books>(broker: &Arc<dyn BrokerFixture>, books: &Arc<B>) -> Vec<Trial>
where
    B::Store: LeaseStore + InboxAdmin + Clone,
{
    bind_all(trials::with_stored_failures(), FailureStorage::Database, broker, books)
}

fn bind_all<B: Books>(
    cases: Vec<Case<TestContext<B::Store>>>,
    failures: FailureStorage,
    broker: &Arc<dyn BrokerFixture>,
    books: &Arc<B>,
) -> Vec<Trial> {
    let bind = |case: Case<TestContext<B::Store>>| {
        // High volumes would share their timeout with every test beside them.
        let alone = case.test.needs.contains(&Ability::Restart) || case.test.name.contains("::ten_thousand_");
        let (one_writer, books) = (books.one_writer(), Arc::clone(books));
        let trial = case.bind(broker, one_writer, move |broker, test| {
            let books = Arc::clone(&books);
            async move {
                let stage = broker.stage(test.name, test.needs).await?;
                let ledger = books.open(test.name).await?;
                let ctx = TestContext::open(Arc::clone(&stage), Arc::clone(&ledger), failures).await?;
                (test.run)(ctx).await?;
                // Skipped after a failure: consumers may still be running, and the resources remain for inspection.
                stage.strike().await?;
                ledger.strike().await
            }
        });
        if alone { trial.alone() } else { trial }
    };
    cases.into_iter().map(bind).collect()
}

/// Runs the suite as a test binary, each test on its own runtime. The runtime must use the same clock as the database.
pub fn main<B: Books>(
    broker: &Arc<dyn BrokerFixture>,
    books: &Arc<B>,
    runtime: fn() -> std::io::Result<Runtime>,
) -> ExitCode {
    trial::main(trials(broker, books), runtime)
}
