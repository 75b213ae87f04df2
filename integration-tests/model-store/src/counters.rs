//! The statements of the failure and start counters.

use aftercommit_inbox::driver::Failures;
use aftercommit_inbox::driver::store::Counters;

use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::{AttemptRow, MessageKey};

pub(crate) fn read(db: &Engine, key: &MessageKey) -> Counters {
    let (mut counters, row) = (Counters::default(), db.attempts.get(key).cloned().unwrap_or_default());
    (counters.failures, counters.starts, counters.last_error) = (row.failures, row.starts, row.last_error);
    counters
}

pub(crate) fn record_failure(db: &mut Engine, key: &MessageKey, error: &str) -> Executed<Failures> {
    let now = db.now();
    db.attempts.upsert(key, AttemptRow::default(), |row| {
        let first_at = row.first_failed_at.filter(|_| row.failures > 0).unwrap_or(now);
        row.failures += 1;
        (row.first_failed_at, row.last_failed_at) = (Some(first_at), Some(now));
        row.last_error = Some(error.to_owned());
        Failures::new(row.failures, first_at, now)
    })
}

pub(crate) fn record_start(db: &mut Engine, key: &MessageKey) -> Executed<u32> {
    if db.records.contains(key) {
        return Ok(0);
    }
    let now = db.now();
    db.attempts.upsert(key, AttemptRow::default(), |row| {
        (row.starts, row.last_failed_at) = (row.starts + 1, Some(now));
        row.starts
    })
}

pub(crate) fn record_first_start(db: &mut Engine, key: &MessageKey) -> Executed<bool> {
    let now = db.now();
    db.attempts.upsert(key, AttemptRow::default(), |row| {
        let is_first = row.starts == 0;
        if is_first {
            (row.starts, row.last_failed_at) = (1, Some(now));
        }
        is_first
    })
}

pub(crate) fn forget_starts(db: &mut Engine, key: &MessageKey) -> Executed {
    db.attempts.delete_if(key, |row| row.last_error.is_none())?;
    db.attempts.update(key, |row| row.starts = 0)
}

/// Keeps the last error.
pub(crate) fn reset(db: &mut Engine, key: &MessageKey) -> Executed {
    db.attempts.update(key, |row| (row.failures, row.starts) = (0, 0))
}
