//! [`FailureStore::lease`](aftercommit_inbox::driver::failures::FailureStore::lease), in the round trips of the SQL stores.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{DueRow, KeyId, LeaseRequest, Leased, LeasedKey, Scope, Trigger};

use super::keys::{self, Order};
use super::selection::{self, Candidate, Head, Rule};
use super::{changed_keys, table};
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::{FailureRow, KeyRow};
use crate::session::ModelSession;

const CALL: &str = "leasing stored messages";

/// Partitions take turns among at least this many of the longest-due keys.
const MIN_DUE_KEYS: usize = 64;

pub(super) async fn lease(
    session: &mut ModelSession,
    scope: &Scope,
    request: &LeaseRequest,
) -> Result<Leased, StoreError> {
    changed_keys::before_lease(session, scope, request).await?;
    let leasing = Arc::new(Leasing { scope: scope.clone(), request: request.clone() });
    let (limits, mut leased, mut due) = (request.limits, Leased::default(), Vec::new());
    if !request.keep.is_empty() || !request.release.is_empty() {
        let leasing = Arc::clone(&leasing);
        leased.lost = session.write(CALL, move |db| leasing.release_and_renew(db)).await?;
    }
    if limits.keys > 0 {
        let leasing = Arc::clone(&leasing);
        due = session.write(CALL, move |db| Ok(leasing.lock_due_keys(db))).await?;
    }
    let mut found = Vec::new();
    if !due.is_empty() {
        let per_key = selection::rows_per_key(due.len(), limits);
        found = session.write(CALL, move |db| Ok(candidates(db, &due, per_key))).await?;
    }
    acquire_and_commit(session, leasing, found, leased).await
}

/// Like [`lease`], for these rows, whose keys have no owner and are locked by the open transaction.
pub(super) async fn lease_rows(
    session: &mut ModelSession,
    scope: &Scope,
    request: &LeaseRequest,
    rows: &[(KeyId, i64)],
) -> Result<Leased, StoreError> {
    let leasing = Arc::new(Leasing { scope: scope.clone(), request: request.clone() });
    let mut found = Vec::new();
    if request.limits.keys > 0 {
        let leasing = Arc::clone(&leasing);
        let (keys, ids): (BTreeSet<_>, Vec<_>) = rows.iter().copied().unzip();
        let read = move |db: &mut Engine| {
            let due = Vec::from_iter(keys.iter().filter_map(|id| leasing.with_rule(db, *id)));
            Ok(candidates(db, &due, leasing.request.limits.rows_per_key))
        };
        found = session.write(CALL, read).await?;
        found.iter_mut().for_each(|candidate| candidate.limit_to(&ids));
    }
    acquire_and_commit(session, leasing, found, Leased::default()).await
}

async fn acquire_and_commit(
    session: &mut ModelSession,
    leasing: Arc<Leasing>,
    candidates: Vec<Candidate>,
    mut leased: Leased,
) -> Result<Leased, StoreError> {
    if !candidates.is_empty() {
        let chosen = selection::choose(&candidates, leasing.request.limits);
        let keys = BTreeSet::from_iter(chosen.iter().map(|(key, _)| *key));
        let leasing = Arc::clone(&leasing);
        leased.keys = session.write(CALL, move |db| leasing.acquire(db, &candidates, &keys)).await?;
        if !chosen.is_empty() {
            let load = move |db: &mut Engine| Ok(chosen.iter().filter_map(|row| load(db, *row)).collect());
            leased.rows = session.write(CALL, load).await?;
        }
    }
    session.commit_plainly(CALL).await?;
    changed_keys::after_lease(session, &leasing.scope, &leasing.request.owner, leased).await
}

struct Leasing {
    scope: Scope,
    request: LeaseRequest,
}

impl Leasing {
    /// Returns the keys to keep that the instance no longer owns.
    fn release_and_renew(&self, db: &mut Engine) -> Executed<Vec<KeyId>> {
        let LeaseRequest { owner, keep, release, handled, limits, .. } = &self.request;
        let is_owned = |key: &KeyRow| key.owner.as_ref() == Some(owner);
        for id in BTreeSet::from_iter(keep.iter().chain(release)) {
            db.keys.lock_if(id, is_owned)?;
        }
        let (kept, lost): (Vec<KeyId>, _) = keep.iter().partition(|id| db.keys.get(id).is_some_and(is_owned));
        if self.request.renew {
            kept.into_iter().try_for_each(|id| self.extend_lease(db, id))?;
        }
        table::remove(db, handled)?;
        release
            .iter()
            .try_for_each(|id| keys::reschedule(db, &self.scope, limits.is_serial, *id, is_owned))?;
        Ok(lost)
    }

    fn extend_lease(&self, db: &mut Engine, id: KeyId) -> Executed {
        let expiry = db.after(self.request.duration);
        db.keys.update(&id, |key| (key.owner, key.due_at) = (Some(self.request.owner.clone()), expiry))
    }

    fn lock_due_keys(&self, db: &mut Engine) -> Vec<(LeasedKey, Rule)> {
        let LeaseRequest { keep, limits, last_partition, .. } = &self.request;
        let mut due = db
            .keys
            .keys_where(|id, key| key.due_at <= db.now() && key.is_in(&self.scope) && !keep.contains(id));
        due.sort_by_cached_key(|id| db.keys.get(id).map(|key| (key.due_at, key.first_id)));
        due = due.into_iter().filter(|id| db.keys.try_lock(id)).take(limits.keys.max(MIN_DUE_KEYS)).collect();
        let mut due = Vec::from_iter(due.into_iter().filter_map(|id| self.with_rule(db, id)));
        if !limits.is_serial {
            due = selection::in_turn(due, *last_partition);
        }
        due.truncate(limits.keys);
        due
    }

    fn with_rule(&self, db: &Engine, id: KeyId) -> Option<(LeasedKey, Rule)> {
        let key = db.keys.get(&id)?;
        let rule = match keys::closed_gap(db, key) {
            Some(last_applied) => Rule::Consecutive { last_applied },
            None if key.aggregate.is_none() && self.scope.blocks_keys => {
                Rule::InOrder { dead_letter: keys::blocking_dead_letter(db, &self.scope, id) }
            }
            None => Rule::Due,
        };
        let mut leased = LeasedKey::new(id, key.owner.is_some());
        leased.partition = key.partition;
        Some((leased, rule))
    }

    /// Also reschedules the candidates that have nothing to run.
    fn acquire(
        &self,
        db: &mut Engine,
        candidates: &[Candidate],
        chosen: &BTreeSet<KeyId>,
    ) -> Executed<Vec<LeasedKey>> {
        let mut acquired = Vec::new();
        for Candidate { key, heads, .. } in candidates {
            if chosen.contains(&key.id) {
                self.extend_lease(db, key.id)?;
                acquired.push(*key);
            } else if heads.is_empty() {
                keys::reschedule(db, &self.scope, self.request.limits.is_serial, key.id, |_| true)?;
            }
        }
        Ok(acquired)
    }
}

fn candidates(db: &Engine, due: &[(LeasedKey, Rule)], per_key: usize) -> Vec<Candidate> {
    let head = |row: &FailureRow| Head {
        id: row.id,
        sequence: row.sequence,
        size: row.size,
        is_due: row.due_at <= db.now(),
        is_retry: row.state == State::Retrying,
        has_key: row.ordering_key.is_some(),
    };
    let candidate = |&(key, rule): &(LeasedKey, Rule)| {
        let rows =
            keys::waiting(db, key.id, if rule == Rule::Due { Order::DueTime } else { Order::Sequence });
        Candidate::new(key, rule, rows.into_iter().take(per_key).map(head).collect(), per_key)
    };
    due.iter().map(candidate).collect()
}

fn load(db: &Engine, (key, id): (KeyId, i64)) -> Option<DueRow> {
    let row = db.failures.get(&id)?;
    let (message, is_corrupt) = table::message(row);
    let mut due = DueRow::new(id, key, message);
    (due.ordering_key, due.message_id) = (row.ordering_key.clone(), row.message_id.clone());
    (due.is_corrupt, due.expired_gap) = (is_corrupt, row.last_applied.filter(|_| row.due_at <= db.now()));
    due.awaits_repair = row.trigger == Some(Trigger::Repair);
    Some(due)
}
