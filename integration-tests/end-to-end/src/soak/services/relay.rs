//! The relay processes.

use std::process::ExitCode;
use std::time::Duration;

use aftercommit_outbox::{Relay, RelayError, Running};

use crate::consumers::consumer::inbox;
use crate::database::Database;
use crate::driver::chaos::LONG_FREEZE;
use crate::driver::{process, servers};
use crate::products::connect_with;

pub(super) const ROLE: &str = "relay";

const PUBLISH_WITHIN: Duration = Duration::from_secs(3);
/// The minimum allowed.
const LEASE: Duration = Duration::from_secs(13);
const _: () = assert!(LEASE.as_secs() < LONG_FREEZE.as_secs(), "a long freeze must outlast the lease");

pub(super) async fn main(db: &Database, url: &str) -> ExitCode {
    process::run(|| start(db, url), RelayError::is_retryable, |running, end| running.until(end)).await
}

async fn start(db: &Database, url: &str) -> Result<Running, RelayError> {
    let broker = connect_with(url, servers::PUBLISH_WITHIN).await?;
    let relay = Relay::new(inbox(db)?.outbox()).publish_within(PUBLISH_WITHIN).lease(LEASE);
    // A broker that has just started rejects publishes for a while.
    let relay = relay.batch(50).attempts(50).delays(Duration::from_millis(200), Duration::from_secs(2));
    relay.start(broker).await
}
