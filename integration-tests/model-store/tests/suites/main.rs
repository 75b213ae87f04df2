//! The store suite, and the whole inbox suite on the memory broker, in virtual time. The contracts that the model shares only with the
//! SQL stores are in `aftercommit-sql`'s tests.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

/// Defines a module's `trials` from functions that take a database and a client.
macro_rules! trials {
    ($($test:ident),+ $(,)?) => {
        pub(crate) fn trials() -> Vec<crate::Trial> {
            vec![$({
                let body: crate::trial::Body = Arc::new(|| Box::pin(async {
                    let database = Database::new(aftercommit_core::driver::environment::now_utc());
                    $test(&database, &database.connect(4)).await;
                    Ok(())
                }));
                crate::Trial::new(stringify!($test), Duration::from_hours(1), body)
            }),+]
        }
    };
}

mod consumer;
mod deployments;
mod interruptions;
mod outages;
mod scheduling;
mod server;
mod verified;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::trial::{self, Outcome, Trial};
use aftercommit_core::Broker;
use aftercommit_memory::{MemoryBroker, Settings, Time};
use test_support::suites::{self, AnyInboxFixture, AnyStore, AnyStoreFixture};
use test_support::{memory, model};

/// The broker follows tokio's paused clock, as the consumer and the database do.
fn settings() -> Settings {
    Settings { time: Time::Real, ..Settings::default() }
}

fn new_broker() -> Arc<dyn Broker> {
    Arc::new(MemoryBroker::with_settings(settings()))
}

fn run(trial: &Trial) -> std::io::Result<Outcome> {
    // In virtual time, handlers share one thread with the test.
    if trial.name().contains("::handlers_that_block_every_thread_") {
        return Ok(trial::runtime()?.block_on(trial.run()));
    }
    Ok(model::in_virtual_time(trial.run()))
}

fn main() -> ExitCode {
    let store = AnyStoreFixture::new(model::Fixture, AnyStore::full);
    let inbox_fixture = AnyInboxFixture::new(model::Fixture, AnyStore::full);
    let broker: Arc<dyn BrokerFixture> = Arc::new(memory::Fixture {
        settings: settings(),
        timeout: Duration::from_mins(2),
        ..memory::Fixture::default()
    });
    let groups = [
        ("consumer", consumer::trials()),
        ("deployments", deployments::trials()),
        ("interruptions", interruptions::trials()),
        ("outages", outages::trials()),
        ("scheduling", scheduling::trials()),
        ("server", server::trials()),
        ("verified", verified::trials()),
        ("verified::batches", verified::batches::trials()),
        ("verified::broken_rule", verified::broken_rule::trials()),
        ("verified::outages", verified::outages::trials()),
        ("store", suites::store(&store)),
        ("store", suites::sequences(&store, new_broker)),
        ("inbox", suites::inbox(&broker, &inbox_fixture)),
        ("stored", suites::stored_failures(&broker, &inbox_fixture)),
    ];
    let trials =
        groups.into_iter().flat_map(|(name, trials)| trials.into_iter().map(|trial| trial.under(name)));
    trial::main_with(trials.collect(), run)
}
