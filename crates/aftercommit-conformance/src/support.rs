//! Assertions, waiting and acknowledging, shared by all suites.

use std::time::Duration;

use aftercommit_core::{BoxError, Delivery, SettleError, Settled};

pub(crate) type TestResult = Result<(), BoxError>;

/// Fails the test unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err(format!($($text)+).into());
        }
    };
}
pub(crate) use ensure;

/// Awaits `future`, failing after `timeout`. `what` completes "waiting for".
pub(crate) async fn within<T>(
    timeout: Duration,
    what: &str,
    future: impl Future<Output = T>,
) -> Result<T, BoxError> {
    let result = tokio::time::timeout(timeout, future).await;
    result.map_err(|_| format!("timed out after {timeout:?} waiting for {what}").into())
}

/// Polls until the condition holds. The caller sets the timeout.
pub(crate) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        pause().await;
    }
}

/// Sleeps for one poll interval.
pub(crate) async fn pause() {
    tokio::time::sleep(Duration::from_millis(5)).await;
}

#[expect(clippy::disallowed_methods, reason = "the suites acknowledge without an inbox")]
pub(crate) async fn ack(delivery: Delivery) -> Result<Settled, SettleError> {
    delivery.into_acker().ack().await
}
