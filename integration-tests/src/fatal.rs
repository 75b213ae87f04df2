//! Settings shared between `bin/fatal.rs` and its tests.

use aftercommit_core::{RetryPolicy, Subscription};

/// The message that aborts the process.
pub const ID: &str = "fatal";

/// How often its handler may start again after the first time.
pub const STARTS: u32 = 2;

/// The subscription to a source, for a consumer of the same name, with a prefetch of twenty.
#[must_use]
pub fn subscription(source: &str) -> Subscription {
    let retry = RetryPolicy::new([]).and_then(|policy| policy.with_starts(STARTS)).expect("more than none");
    let subscription = Subscription::new(source, source).expect("plain names");
    subscription.with_retry(retry).with_prefetch(20).expect("not zero")
}
