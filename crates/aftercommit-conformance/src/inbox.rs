//! The tests that the consumer must pass on every combination of broker and database.
//!
//! Provide a [`BrokerFixture`] for the broker and an [`InboxFixture`] for the database. The tests start a real consumer, publish
//! to it, inject failures and count the handler's [`Effect`]s over a separate connection.

pub(crate) mod case;
mod consumer;
mod context;
mod fixture;
mod lease_probe;
mod probe;
mod recorder;
mod storage;
mod trials;

pub(crate) use context::{id, tick};
pub use fixture::{Effect, InboxFixture, InboxSandbox};
pub(crate) use recorder::TestRecorder;

use std::sync::Arc;

use aftercommit_core::FailureStorage;
use aftercommit_inbox::driver::{InboxAdmin, LeaseStore};

use self::case::Case;
use self::context::TestContext;
use crate::broker::{Ability, BrokerFixture};
use crate::trial::{Absent, Trial};

/// Returns every test of the suite, bound to a broker and a database.
pub fn trials<B: InboxFixture>(broker: &Arc<dyn BrokerFixture>, inbox_fixture: &Arc<B>) -> Vec<Trial> {
    bind_all(trials::all(), FailureStorage::Broker, broker, inbox_fixture)
}

/// Returns the tests of lease mode and retention, for a store that supports both.
pub fn lease_and_retention_trials<B: InboxFixture>(
    broker: &Arc<dyn BrokerFixture>,
    inbox_fixture: &Arc<B>,
) -> Vec<Trial>
where
    B::Store: LeaseStore + InboxAdmin + Clone,
{
    bind_all(trials::lease_and_retention(), FailureStorage::Broker, broker, inbox_fixture)
}

/// Returns all of the above with failures in the database, and the tests of the switch to that storage. The [`InboxSandbox`] must
/// implement the methods for the failure table.
pub fn stored_failure_trials<B: InboxFixture>(
    broker: &Arc<dyn BrokerFixture>,
    inbox_fixture: &Arc<B>,
) -> Vec<Trial>
where
    B::Store: LeaseStore + InboxAdmin + Clone,
{
    bind_all(trials::with_stored_failures(), FailureStorage::Database, broker, inbox_fixture)
}

fn bind_all<B: InboxFixture>(
    cases: Vec<Case<TestContext<B::Store>>>,
    failures: FailureStorage,
    broker: &Arc<dyn BrokerFixture>,
    inbox_fixture: &Arc<B>,
) -> Vec<Trial> {
    let needed = (failures == FailureStorage::Broker).then_some(Ability::FailuresAtBroker);
    let absent = broker.absent().into_iter().find(|(ability, _)| Some(*ability) == needed);
    let bind = |case: Case<TestContext<B::Store>>| {
        // High volumes would share their timeout with every test beside them.
        let alone = case.test.needs.contains(&Ability::Restart) || case.test.name.contains("::ten_thousand_");
        let (one_writer, inbox_fixture) = (inbox_fixture.one_writer(), Arc::clone(inbox_fixture));
        let trial = case.bind(broker, one_writer, move |broker, test| {
            let inbox_fixture = Arc::clone(&inbox_fixture);
            async move {
                let sandbox = broker.sandbox(test.name, test.needs).await?;
                let database = inbox_fixture.open(test.name).await?;
                let ctx = TestContext::open(Arc::clone(&sandbox), Arc::clone(&database), failures).await?;
                (test.run)(ctx).await?;
                // Skipped after a failure: consumers may still be running, and the resources remain for inspection.
                sandbox.tear_down().await?;
                database.tear_down().await
            }
        });
        match absent {
            Some((ability, reason)) => {
                trial.without(Absent { what: format!("{ability:?}"), reason: reason.to_owned() })
            }
            None if alone => trial.alone(),
            None => trial,
        }
    };
    cases.into_iter().map(bind).collect()
}
