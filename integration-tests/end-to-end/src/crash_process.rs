//! Runs the `crash_process` binary, and has the settings that it shares with its tests.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use aftercommit_core::{RetryPolicy, Subscription};
use aftercommit_outbox::{OutboxStore, Relay};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::database::Database;
use crate::until::TIMEOUT;

/// The command that runs `program` in this mode. Dropping its child kills it.
#[must_use]
pub fn command(program: &str, mode: &str, database: &Database, broker_url: &str) -> Command {
    let mut command = Command::new(program);
    command.args([mode, &database.url(), database.schema(), broker_url]);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Asserts that the process kills itself at `step`.
pub async fn expect_kill(mut process: Child, step: &str) {
    let status = timeout(TIMEOUT, process.wait()).await.expect("a timely exit").expect("an exit status");
    assert_eq!(status.signal(), Some(9), "{step}: expected SIGKILL, got {status}");
}

/// The message that aborts the process.
pub const ABORTING_ID: &str = "aborts";

/// How often its handler may start again after the first time.
pub const CRASH_LIMIT: u32 = 2;

/// The aborting consumer's subscription, named after its source, with a prefetch of twenty.
#[must_use]
pub fn subscription(source: &str) -> Subscription {
    let retry = RetryPolicy::new([])
        .and_then(|policy| policy.with_crash_limit(CRASH_LIMIT))
        .expect("a non-zero limit");
    let subscription = Subscription::new(source, source).expect("valid names").failures_at_broker();
    subscription.with_retry(retry).with_prefetch(20).expect("non-zero")
}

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
