//! Waiting for a condition with a deadline.

use std::thread;
use std::time::{Duration, Instant};

use crate::error::{Error, Result};

/// A callback that reports progress.
pub(crate) type Progress<'a> = &'a dyn Fn(&str);

/// Discards progress, for tests.
pub(crate) const NO_PROGRESS: Progress<'static> = &|_| {};

/// Polls `ready` twenty times a second, and stops at its first error.
pub(crate) fn until(
    what: &str,
    limit: Duration,
    progress: Progress<'_>,
    mut ready: impl FnMut() -> Result<bool>,
) -> Result<()> {
    let start = Instant::now();
    let mut reported = 0;
    while !ready()? {
        let waited = start.elapsed();
        if waited >= limit {
            return Err(Error::new(format!("timed out after {} s waiting for {what}", limit.as_secs())));
        }
        if waited.as_secs() >= reported + 5 {
            reported = waited.as_secs();
            progress(&format!("waiting for {what} ({reported} s of {} s)", limit.as_secs()));
        }
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
