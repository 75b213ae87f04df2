//! The suites for stores, the consumer and the relay, and the fault injection that they use.
//!
//! **This module is exempt from semver:** any release may change it.

use aftercommit_inbox::{Consumer, InboxStore};

/// Turns off the circuit breaker, pruning and the wait for servers. Each failure then spends an attempt, every record stays, and
/// an outage fails the start.
#[must_use]
pub const fn bare<S: InboxStore>(consumer: Consumer<S>) -> Consumer<S> {
    consumer.without_circuit_breaker().prune(false).wait_for_servers(false)
}

/// Decorators that inject crashes, errors, lost responses and delays into broker, store and handler calls.
pub mod faults {
    pub use crate::faults::{
        Action, Fault, FaultyAcker, FaultyBroker, FaultyHandler, FaultyOutbox, FaultyPublisher,
        FaultySession, FaultySource, FaultyStore, Injected, Outage, Point, Script, Seam, Side, Starts,
    };
}

/// The tests that the consumer must pass on every combination of broker and database.
#[cfg(all(feature = "suites", not(test)))]
pub mod inbox {
    pub use crate::inbox::{
        Effect, InboxFixture, InboxSandbox, lease_and_retention_trials, stored_failure_trials, trials,
    };
}

/// The tests that an `OutboxStore` implementation must pass.
#[cfg(all(feature = "suites", not(test)))]
pub mod outbox {
    pub use crate::outbox::{
        Broken, BrokenFixture, BrokenOutbox, OutboxFixture, OutboxSandbox, Row, Writer, trials,
    };
}

/// Paces a loop that polls a broker or database.
#[cfg(feature = "suites")]
pub mod poll {
    pub use crate::poll::Pacer;
}

/// A TCP proxy that injects network faults between a client and a real server.
#[cfg(feature = "suites")]
pub mod proxy {
    pub use crate::proxy::counts::Counts;
    pub use crate::proxy::direction::Direction;
    pub use crate::proxy::pattern::Pattern;
    pub use crate::proxy::trigger::Trigger;
}

/// The tests that the relay must pass on every combination of broker and database.
#[cfg(all(feature = "suites", not(test)))]
pub mod relay {
    pub use crate::relay::trials;
}

/// The tests that an `InboxStore` implementation must pass.
#[cfg(all(feature = "suites", not(test)))]
pub mod store {
    pub use crate::store::{
        Ability, Act, Attempts, Broken, BrokenFixture, BrokenSession, BrokenStore, Defect, Lost,
        StoreFixture, StoreSandbox, sequence_trials, trials,
    };
}
