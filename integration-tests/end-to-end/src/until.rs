//! Waiting for a condition, with a deadline.

use std::time::Duration;

use aftercommit_conformance::poll::Pacer;
use tokio::time::Instant;

/// How long anything may take before a test fails.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Calls `poll` until it returns `Ok`. After `limit`, panics with the last error.
pub async fn until<T, F: Future<Output = Result<T, String>>>(
    what: &str,
    limit: Duration,
    mut poll: impl FnMut() -> F,
) -> T {
    let end = Instant::now() + limit;
    let mut pacer = Pacer::start();
    loop {
        match poll().await {
            Ok(value) => return value,
            Err(last) => assert!(Instant::now() < end, "{what}: not within {limit:?}: {last}"),
        }
        pacer.pause().await;
    }
}

/// Like [`until`], for a boolean condition.
pub async fn until_true(what: &str, limit: Duration, mut poll: impl FnMut() -> bool) {
    until(what, limit, || std::future::ready(if poll() { Ok(()) } else { Err("no".to_owned()) })).await;
}
