//! The backoffs during an outage and after a lock conflict.

use std::time::Duration;

use aftercommit_core::driver::backoff;

pub(crate) fn outage_backoff(step: u32) -> Duration {
    backoff::delay(step, Duration::from_millis(100), Duration::from_secs(5))
}

pub(crate) fn conflict_backoff(step: u32) -> Duration {
    backoff::delay(step, Duration::from_millis(2), Duration::from_millis(500))
}
