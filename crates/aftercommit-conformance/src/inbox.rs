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
use futures_util::future::BoxFuture;
use tokio::runtime::Runtime;

use crate::broker::{Ability, BrokerFixture};
use crate::trial::{self, Absent, Trial};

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
    cases: Vec<trials::Case<B::Store>>,
    failures: FailureStorage,
    broker: &Arc<dyn BrokerFixture>,
    books: &Arc<B>,
) -> Vec<Trial> {
    let absent = broker.absent();
    let bound = cases.into_iter().map(|case| {
        let lacks = absent.iter().find(|(ability, _)| case.needs.contains(ability));
        let one_writer = books.one_writer().filter(|_| case.parallel);
        // High volumes would share their timeout with every test beside them.
        let alone = case.needs.contains(&Ability::Restart) || case.name.contains("::ten_thousand_");
        let trial = bind(&case, failures, Arc::clone(broker), Arc::clone(books));
        let trial = if alone { trial.alone() } else { trial };
        match (lacks, one_writer) {
            (Some((ability, reason)), _) => {
                trial.without(Absent { what: format!("{ability:?}"), reason: (*reason).to_owned() })
            }
            (None, Some(reason)) => {
                trial.without(Absent { what: "parallel transactions".into(), reason: reason.to_owned() })
            }
            (None, None) => trial,
        }
    });
    bound.collect()
}

/// Runs the suite as a test binary, each test on its own runtime. The runtime must use real time, as the database does.
pub fn main<B: Books>(
    broker: &Arc<dyn BrokerFixture>,
    books: &Arc<B>,
    runtime: fn() -> std::io::Result<Runtime>,
) -> ExitCode {
    trial::main(trials(broker, books), runtime)
}

fn bind<B: Books>(
    case: &trials::Case<B::Store>,
    failures: FailureStorage,
    broker: Arc<dyn BrokerFixture>,
    books: Arc<B>,
) -> Trial {
    let (name, needs, run) = (case.name, case.needs, case.run);
    let deadline = broker.deadline();
    let body = move || -> BoxFuture<'static, _> {
        let (broker, books) = (Arc::clone(&broker), Arc::clone(&books));
        Box::pin(async move {
            let stage = broker.stage(name, needs).await?;
            let ledger = books.open(name).await?;
            let ctx = context::TestContext::open(Arc::clone(&stage), Arc::clone(&ledger), failures).await?;
            run(ctx).await?;
            // Skipped after a failure: consumers may still be running, and the resources remain for inspection.
            stage.strike().await?;
            ledger.strike().await
        })
    };
    Trial::new(name, deadline, Arc::new(body))
}
