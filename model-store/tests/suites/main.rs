//! The store suite, and the whole inbox suite on the memory broker, in virtual time. The contracts that the model shares only with the
//! SQL stores are in `aftercommit-sql`'s tests.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod server;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::trial;
use aftercommit_core::Broker;
use aftercommit_memory::{MemoryBroker, Settings, Time};
use test_support::suites::{self, AnyBooks, AnyStore, AnyStoreFixture};
use test_support::{memory, model};

fn new_broker() -> Arc<dyn Broker> {
    Arc::new(MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() }))
}

fn main() -> ExitCode {
    let store = AnyStoreFixture::new(model::Fixture, AnyStore::full);
    let books = AnyBooks::new(model::Fixture, AnyStore::full);
    let broker: Arc<dyn BrokerFixture> =
        Arc::new(memory::Fixture { timeout: Duration::from_secs(60), ..memory::Fixture::default() });
    let groups = [
        ("server", server::trials()),
        ("store", suites::store(&store)),
        ("store", suites::sequences(&store, new_broker)),
        ("inbox", suites::inbox(&broker, &books)),
        ("stored_failures", suites::stored_failures(&broker, &books)),
    ];
    let trials =
        groups.into_iter().flat_map(|(name, trials)| trials.into_iter().map(|trial| trial.under(name)));
    trial::main_with(trials.collect(), |trial| Ok(model::in_virtual_time(trial.run())))
}
