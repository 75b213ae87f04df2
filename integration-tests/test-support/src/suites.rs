//! The conformance suites that are generic over a store, compiled once.
//!
//! Calling one directly compiles all its tests and the consumer again for each store type and each test binary. The
//! functions here take fixtures whose store type is erased.

#![expect(missing_debug_implementations, reason = "the types hold only trait objects")]

#[macro_use]
mod forward;

mod fixtures;
mod outbox;
mod session;
mod store;

use std::sync::Arc;

use aftercommit_conformance as conformance;
use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::trial::Trial;
use aftercommit_core::Broker;

pub use self::fixtures::{AnyInboxFixture, AnyStoreFixture};
pub use self::outbox::AnyOutboxFixture;
pub use self::session::AnySession;
pub use self::store::AnyStore;

/// The inbox suite with failures at the broker. Its tests of leases, retention and pauses need [`AnyStore::full`].
pub fn inbox(broker: &Arc<dyn BrokerFixture>, inbox_fixture: &Arc<AnyInboxFixture>) -> Vec<Trial> {
    let mut trials = conformance::driver::inbox::trials(broker, inbox_fixture);
    trials.extend(conformance::driver::inbox::lease_and_retention_trials(broker, inbox_fixture));
    trials
}

/// The inbox suite with failures in the database.
pub fn stored_failures(broker: &Arc<dyn BrokerFixture>, inbox_fixture: &Arc<AnyInboxFixture>) -> Vec<Trial> {
    conformance::driver::inbox::stored_failure_trials(broker, inbox_fixture)
}

/// The store suite.
pub fn store(fixture: &AnyStoreFixture) -> Vec<Trial> {
    conformance::driver::store::trials(&fixture.0)
}

/// The store's tests of sequences, which need [`AnyStore::full`].
pub fn sequences(fixture: &AnyStoreFixture, broker: fn() -> Arc<dyn Broker>) -> Vec<Trial> {
    conformance::driver::store::sequence_trials(&fixture.0, broker)
}

/// The outbox suite.
pub fn outbox(fixture: &AnyOutboxFixture) -> Vec<Trial> {
    conformance::driver::outbox::trials(&fixture.0)
}

/// The relay suite.
pub fn relay(broker: &Arc<dyn BrokerFixture>, fixture: &AnyOutboxFixture) -> Vec<Trial> {
    conformance::driver::relay::trials(broker, &fixture.0)
}
