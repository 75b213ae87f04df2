//! Records the order of dead letters that a reader has to republish to their own queue.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::SystemTime;

use crate::headers::Headers;

/// When the dead letter was first republished, in microseconds since the Unix epoch. Readers republish from the front of the
/// queue, so dead letters with this header precede those without it.
pub const HEADER: &str = "aftercommit-order";

/// Returns the recorded value.
#[must_use]
pub fn recorded(headers: &Headers) -> Option<i64> {
    headers.get(HEADER)?.as_str()?.parse().ok()
}

/// Records a value above all that this process has recorded, unless the dead letter has one.
pub fn record(headers: &mut Headers) {
    static NEXT: AtomicI64 = AtomicI64::new(0);
    if recorded(headers).is_none() {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
        NEXT.fetch_max(i64::try_from(now).unwrap_or_default(), Ordering::Relaxed);
        headers.set(HEADER, NEXT.fetch_add(1, Ordering::Relaxed).to_string());
    }
}
