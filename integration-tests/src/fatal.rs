//! Settings shared between `bin/fatal.rs` and its tests.

use aftercommit_core::{RetryPolicy, Subscription};

/// The message that aborts the process.
pub const ID: &str = "fatal";

/// How often its handler may start again after the first time.
pub const STARTS: u32 = 2;

/// The subscription to a source, for a consumer of the same name, with a prefetch of twenty.
#[must_use]
pub fn subscription(source: &str) -> Subscription {
    let retry =
        RetryPolicy::new([]).and_then(|policy| policy.with_crash_limit(STARTS)).expect("a non-zero limit");
    let subscription = Subscription::new(source, source).expect("valid names");
    subscription.with_retry(retry).with_prefetch(20).expect("non-zero")
}
