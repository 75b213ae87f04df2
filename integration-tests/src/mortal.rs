//! Settings shared between `bin/mortal.rs` and its tests.

use std::time::Duration;

use aftercommit_outbox::{OutboxStore, Relay};

/// How many events a relay holds.
pub const BATCH: usize = 5;

/// Long enough that no lease expires, however busy the machine is.
pub const LEASE: Duration = Duration::from_secs(3600);

/// A relay with one lane and one attempt per event. Its shutdown timeout allows for being frozen.
#[must_use]
pub fn relay<S: OutboxStore>(store: S) -> Relay<S> {
    let relay = Relay::new(store).lanes(1).batch(BATCH).lease(LEASE).attempts(1);
    relay.poll_every(Duration::from_millis(20)).shutdown_timeout(LEASE)
}
