//! The audit log.

use aftercommit_inbox::driver::audit::{AuditEntry, AuditFilter, Change, Discarded, Progress, Status};

use crate::engine::Engine;
use crate::error::Executed;

pub(crate) fn begin(db: &mut Engine, change: &Change) -> Executed<i64> {
    db.audit_ids += 1;
    let id = db.audit_ids;
    let mut entry = AuditEntry::default();
    entry.id = id;
    entry.change = change.clone();
    entry.started_at = Some(db.now());
    entry.updated_at = entry.started_at;
    db.audit.put(&id, entry).map(|()| id)
}

/// Returns whether a stop was requested.
pub(crate) fn update(db: &mut Engine, id: i64, progress: &Progress) -> Executed<bool> {
    let now = db.now();
    db.audit.update(&id, |entry| {
        entry.progress = progress.clone();
        entry.updated_at = Some(now);
    })?;
    Ok(db.audit.get(&id).is_some_and(|entry| entry.stopped_by.is_some()))
}

pub(crate) fn request_stop(db: &mut Engine, id: i64, operator: &str) -> Executed {
    let is_first =
        |entry: &AuditEntry| entry.progress.status == Status::Running && entry.stopped_by.is_none();
    db.audit.update_if(&id, is_first, |entry| entry.stopped_by = Some(operator.to_owned())).map(drop)
}

pub(crate) fn entries(db: &Engine, filter: &AuditFilter, limit: usize) -> Vec<AuditEntry> {
    let concerns_message = |entry: &AuditEntry| {
        let has_discarded =
            || discarded(db, entry.id, 0).any(|message| message.message_id == filter.message_id);
        filter.message_id.is_none() || entry.change.message_id == filter.message_id || has_discarded()
    };
    let through = filter.through.unwrap_or(i64::MAX);
    let mut entries: Vec<AuditEntry> =
        db.audit.range(..=through).map(|(_, entry)| entry.clone()).filter(concerns_message).collect();
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.id));
    entries.truncate(limit);
    for entry in &mut entries {
        if entry.progress.status == Status::Running
            && entry.updated_at < Some(db.ago(Status::INTERRUPTED_AFTER))
        {
            entry.progress.status = Status::Interrupted;
        }
    }
    entries
}

/// The messages that a change discarded, after a number.
pub(crate) fn discarded(db: &Engine, id: i64, after: u64) -> impl Iterator<Item = &Discarded> {
    db.discards.range((id, after.saturating_add(1))..=(id, u64::MAX)).map(|(_, message)| message)
}
