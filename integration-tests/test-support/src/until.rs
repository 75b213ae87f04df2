//! Waiting for a condition in async code. Blocking code uses `test_servers::until`.

use std::fmt::Debug;
use std::time::Duration;

use aftercommit_conformance::driver::poll::Pacer;
use tokio::time::{Instant, timeout};

/// How long anything may take before a test fails.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Fails a poll that hangs. It is separate from the caller's limit, so that a slow poll can still succeed.
const POLL_TIMEOUT: Duration = Duration::from_secs(600);

/// The result of one poll: a `bool`, or a `Result` whose error describes what was found.
pub trait Polled {
    /// What [`until`] returns.
    type Value;

    /// `Ok` if the condition holds.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Polled for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        if self { Ok(()) } else { Err("the condition is false".to_owned()) }
    }
}

impl<T> Polled for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}

/// Calls `poll` until it returns `true` or `Ok`. After `limit` on tokio's clock, panics with the last error.
pub async fn until<P: Polled, F: Future<Output = P>>(
    what: &str,
    limit: Duration,
    mut poll: impl FnMut() -> F,
) -> P::Value {
    let end = Instant::now() + limit;
    let mut pacer = Pacer::start();
    loop {
        match timeout(POLL_TIMEOUT, poll()).await.map(P::into_result) {
            Ok(Ok(value)) => return value,
            Ok(Err(last)) => assert!(Instant::now() < end, "{what}: not within {limit:?}: {last}"),
            Err(_) => panic!("{what}: a poll did not return within {POLL_TIMEOUT:?}"),
        }
        pacer.pause().await;
    }
}

/// Like [`until`], for a condition that is not async.
pub async fn until_true(what: &str, limit: Duration, mut poll: impl FnMut() -> bool) {
    until(what, limit, || std::future::ready(poll())).await;
}

/// Like [`until`], for a value that must become `expected`.
pub async fn until_eq<T: PartialEq + Debug, F: Future<Output = T>>(
    what: &str,
    limit: Duration,
    find: impl Fn() -> F,
    expected: T,
) {
    let poll = || async {
        let found = find().await;
        if found == expected { Ok(()) } else { Err(format!("found {found:?}, expected {expected:?}")) }
    };
    until(what, limit, poll).await;
}

/// An `assert_eq!` that may take 40 s to hold.
pub async fn eventually<T: PartialEq + Debug>(find: impl AsyncFn() -> T, expected: T) {
    until_eq("the expected value", Duration::from_secs(40), || find(), expected).await;
}
