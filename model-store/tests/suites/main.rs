//! The store suite, and the whole inbox suite on the memory broker, in virtual time. The contracts that the model shares only with the
//! SQL stores are in `aftercommit-sql`'s tests.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod server;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::trial::{self, Outcome, Trial};
use aftercommit_core::Broker;
use aftercommit_memory::{MemoryBroker, Settings, Time};
use test_support::suites::{self, AnyBooks, AnyStore, AnyStoreFixture};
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
    let books = AnyBooks::new(model::Fixture, AnyStore::full);
    let broker: Arc<dyn BrokerFixture> = Arc::new(memory::Fixture {
        settings: settings(),
        timeout: Duration::from_mins(2),
        ..memory::Fixture::default()
    });
    let groups = [
        ("server", server::trials()),
        ("store", suites::store(&store)),
        ("store", suites::sequences(&store, new_broker)),
        ("inbox", suites::inbox(&broker, &books)),
        ("stored", suites::stored_failures(&broker, &books)),
    ];
    let trials =
        groups.into_iter().flat_map(|(name, trials)| trials.into_iter().map(|trial| trial.under(name)));
    trial::main_with(trials.collect(), run)
}
