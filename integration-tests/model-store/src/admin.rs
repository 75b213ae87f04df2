//! The operator's queries of the inbox.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use aftercommit_core::{ConsumerName, Finding, StoreError};
use aftercommit_inbox::driver::InboxAdmin;
use aftercommit_inbox::driver::admin::{InboxEntry, InboxFilter, Role, State, Summary};
use async_trait::async_trait;
use time::OffsetDateTime;

use crate::engine::Engine;
use crate::progress;
use crate::rows::MessageKey;
use crate::store::ModelStore;

type Listed<'a> = (&'a MessageKey, State, Option<OffsetDateTime>);

/// One item for each inbox record, unfinished message and archived record.
fn states(db: &Engine) -> Vec<Listed<'_>> {
    let mut all =
        Vec::from_iter(db.records.iter().map(|(key, row)| (key, State::Done, Some(row.processed_at))));
    for (key, lease) in db.leases.iter().filter(|(key, _)| !db.records.contains(key)) {
        let state = if lease.is_live(db.now()) { State::Processing } else { State::Unfinished };
        all.push((key, state, Some(lease.acquired_at)));
    }
    let attempted =
        db.attempts.iter().filter(|(key, _)| !db.records.contains(key) && !db.leases.contains(key));
    all.extend(attempted.map(|(key, row)| (key, State::Unfinished, row.last_failed_at)));
    all.extend(db.archive.iter().map(|((key, at), ())| (key, State::Archived, Some(*at))));
    all
}

fn entry(db: &Engine, (key, state, at): Listed<'_>) -> InboxEntry {
    let mut entry = InboxEntry::default();
    (entry.consumer, entry.id, entry.state, entry.at) =
        (key.0.as_str().to_owned(), key.1.to_string(), state, at);
    if state == State::Archived {
        return entry;
    }
    if let Some(lease) = db.leases.get(key).cloned() {
        entry.lease_expires_at = lease.token.is_some().then_some(lease.expires_at);
        (entry.leases, entry.holder, entry.taken_from) =
            (Some(lease.attempts), lease.token, lease.taken_from);
    }
    if let Some(row) = db.attempts.get(key).cloned() {
        (entry.failures, entry.starts, entry.last_error) = (row.failures, row.starts, row.last_error);
        (entry.first_failed_at, entry.last_failed_at) =
            (row.first_failed_at, row.first_failed_at.and(row.last_failed_at));
    }
    entry
}

pub(crate) fn attempt_counters(db: &Engine) -> Vec<InboxEntry> {
    let counted = states(db)
        .into_iter()
        .filter(|(key, state, _)| *state != State::Archived && db.attempts.contains(key));
    counted.map(|listed| entry(db, listed)).collect()
}

fn list(db: &Engine, filter: &InboxFilter, limit: usize) -> Vec<InboxEntry> {
    let mut found = states(db);
    found.retain(|((consumer, id), state, at)| {
        filter.consumer.as_ref().is_none_or(|wanted| wanted == consumer.as_str())
            && filter.id.as_ref().is_none_or(|wanted| wanted == id.as_str())
            && filter.state.is_none_or(|wanted| wanted == *state)
            && filter.older_than.is_none_or(|age| at.is_some_and(|at| at < db.ago(age)))
            && filter.newer_than.is_none_or(|age| *at >= Some(db.ago(age)))
    });
    found.sort_by_key(|&(key, _, at)| (at.map(Reverse), key));
    found.into_iter().take(limit).map(|listed| entry(db, listed)).collect()
}

fn retention_state(db: &Engine, consumer: &ConsumerName) -> Summary {
    let row = db.retention.get(consumer).cloned().unwrap_or_default();
    let mut summary = Summary::new(consumer.as_str().to_owned(), db.now());
    (summary.retention, summary.archives) = (row.retention, row.archives);
    (summary.caught_up_at, summary.pruned_through) = (row.caught_up_at, row.pruned_through);
    summary.sources = progress::sources(db, consumer);
    summary
}

fn stats(db: &Engine, consumer: Option<&str>) -> Vec<Summary> {
    let mut all = BTreeMap::from_iter(db.retention.iter().map(|(name, _)| (name, retention_state(db, name))));
    for ((name, _), state, at) in states(db) {
        let summary = all.entry(name).or_insert_with(|| retention_state(db, name));
        match state {
            State::Done => {
                summary.done += 1;
                (summary.oldest, summary.newest) = (summary.oldest.or(at).min(at), summary.newest.max(at));
            }
            State::Processing => summary.processing += 1,
            State::Archived => summary.archived += 1,
            _ => summary.unfinished += 1,
        }
    }
    all.into_values().filter(|summary| consumer.is_none_or(|name| name == summary.consumer)).collect()
}

fn consumers(db: &Engine) -> Vec<String> {
    let mut names = BTreeSet::from_iter(states(db).into_iter().map(|((name, _), ..)| name));
    names.extend(db.failures.iter().map(|(_, row)| &row.consumer));
    names.into_iter().map(|name| name.as_str().to_owned()).collect()
}

#[async_trait]
impl InboxAdmin for ModelStore {
    async fn list(&self, filter: &InboxFilter, limit: usize) -> Result<Vec<InboxEntry>, StoreError> {
        self.read("listing the inbox", |db| list(db, filter, limit)).await
    }

    async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        self.read("counting the inbox", |db| stats(db, consumer)).await
    }

    async fn consumers(&self) -> Result<Vec<String>, StoreError> {
        self.read("listing the consumers", consumers).await
    }

    async fn check_role(&self, _: Role) -> Result<(), StoreError> {
        self.check_tables().await
    }

    async fn retention_states(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError> {
        self.stats(consumer).await
    }

    /// Every commit is durable.
    async fn diagnose(&self) -> Result<Vec<Finding>, StoreError> {
        self.read("checking the settings", |_| Vec::new()).await
    }
}
