//! Waiting for a condition in a blocking test. Async tests use `test_support::until`.

use std::time::Duration;

use crate::wait::{self, NO_PROGRESS};

/// How long anything may take before a test fails.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether the condition became true within `limit`.
pub fn holds_within(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    wait::until("a condition", limit, NO_PROGRESS, || Ok(condition())).is_ok()
}

/// Waits for the condition.
///
/// # Panics
/// If it is still false after [`TIMEOUT`].
#[track_caller]
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(holds_within(TIMEOUT, condition), "{what}: not within {TIMEOUT:?}");
}
