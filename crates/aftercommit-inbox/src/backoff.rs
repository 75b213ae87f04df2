//! The backoff during an outage.

use std::time::Duration;

use aftercommit_core::backoff;

pub(crate) fn outage_backoff(step: u32) -> Duration {
    backoff::delay(step, Duration::from_millis(100), Duration::from_secs(5))
}
