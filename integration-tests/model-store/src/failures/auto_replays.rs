//! The stored messages that run again by themselves.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::dead_letters::HistoryItem;
use aftercommit_inbox::driver::failures::{
    KeyId, LeaseRequest, Leased, PendingReplay, Scope, Stamp, Trigger, Unfinished,
};

use super::{changed_keys, changes, envelope, keys, leasing, successors, table, triggers};
use crate::engine::Engine;
use crate::error::Executed;
use crate::rows::FailureRow;
use crate::store::ModelStore;

const SEARCHING: &str = "looking for stored messages that can run again";
const KEEPING: &str = "leaving dead letters to an operator";

fn rows<'a>(db: &'a Engine, scope: &'a Scope) -> impl Iterator<Item = &'a FailureRow> {
    let all = db.failures.iter().map(|(_, row)| row);
    all.filter(|row| row.consumer == scope.consumer && row.source == scope.source)
}

fn failed_ago(db: &Engine, row: &FailureRow) -> Option<Duration> {
    Some((db.now() - row.last_failed_at?).try_into().unwrap_or_default())
}

fn stamp(db: &Engine, row: &FailureRow) -> Stamp {
    let mut stamp = Stamp::default();
    stamp.failed_at = row.last_failed_at.and_then(|at| at.unix_timestamp_nanos().try_into().ok());
    stamp.trigger.clone_from(&row.trigger);
    stamp.blocks_key = row.blocks_key;
    stamp.is_dead = !row.is_waiting();
    stamp.awaits_successor = successors::awaiting(db, row.key_id);
    stamp.first_unfinished =
        keys::waiting(db, row.key_id, keys::Order::Sequence).first().map(|first| first.id);
    stamp
}

fn pending(db: &Engine, scope: &Scope, row: &FailureRow) -> PendingReplay {
    let stored_rule = envelope::rule_and_partition(&row.envelope).map(|(rule, _)| rule);
    let mut it = PendingReplay::new(row.id, row.key_id, row.state);
    it.failed_ago = failed_ago(db, row).unwrap_or_default();
    it.has_waiting = table::rows_of(db, row.key_id).any(|other| other.state == State::Waiting);
    it.stored_ago = (db.now() - row.stored_at).try_into().unwrap_or_default();
    it.size = row.size;
    it.has_other_rule =
        row.ordering_key.is_some() && stored_rule != scope.key_rule.as_ref().map(|rule| rule.id());
    it.stamp = stamp(db, row);
    it
}

/// Returns the rows that it has changed.
fn make_due(db: &mut Engine, rows: &[PendingReplay], locked: &[KeyId]) -> Executed<Vec<(KeyId, i64)>> {
    let mut unchanged = Vec::new();
    for wanted in rows {
        let is_free = db.keys.get(&wanted.key_id).is_some_and(|key| key.owner.is_none());
        let row = db.failures.lock(&wanted.id)?;
        unchanged
            .extend(row.filter(|row| is_free && stamp(db, row) == wanted.stamp).map(|row| (wanted, row)));
    }
    let mut changed = Vec::new();
    for (wanted, row) in unchanged {
        let Some(triggers::Replayed { state, attempts, trigger }) = triggers::replay(wanted, row.attempts)
        else {
            continue;
        };
        changed.push((row.key_id, row.id));
        update(
            db,
            FailureRow { state, attempts, trigger, blocks_key: false, ..row },
            triggers::reason(wanted),
        )?;
    }
    changes::delete_empty_keys(db, locked)?;
    Ok(changed)
}

fn update(db: &mut Engine, mut row: FailureRow, reason: &str) -> Executed {
    row.due_at = if row.state == State::Waiting { row.stored_at } else { db.now() };
    let mut item = HistoryItem::action("replayed");
    item.reason = Some(reason.to_owned());
    row.history.push(item);
    if let Some(key) = row.message_key() {
        db.attempts.update(&key, |counters| counters.failures = row.attempts)?;
    }
    table::put(db, row)
}

fn keep_untracked(db: &mut Engine, id: i64) -> Executed {
    let has_trigger = |row: &FailureRow| !row.is_waiting() && row.trigger.is_some();
    let Some(row) = db.failures.lock(&id)?.filter(has_trigger) else { return Ok(()) };
    table::put(db, FailureRow { trigger: None, ..row })?;
    successors::record(db, id, None)
}

pub(super) async fn unfinished(
    store: &ModelStore,
    scope: &Scope,
    limit: usize,
) -> Result<Vec<Unfinished>, StoreError> {
    let find = |db: &Engine| {
        let waiting = rows(db, scope).filter(|row| row.is_waiting()).take(limit);
        waiting.map(|row| Unfinished::new(row.id, row.state, failed_ago(db, row))).collect()
    };
    store.read(SEARCHING, find).await
}

pub(super) async fn waiting_keys(
    store: &ModelStore,
    scope: &Scope,
    limit: usize,
) -> Result<Vec<KeyId>, StoreError> {
    let find = |db: &Engine| {
        let waiting = rows(db, scope).filter(|row| row.state == State::Waiting);
        let keys: std::collections::BTreeSet<KeyId> = waiting.map(|row| row.key_id).collect();
        keys.into_iter().take(limit).collect()
    };
    store.read(SEARCHING, find).await
}

pub(super) async fn triggers(store: &ModelStore, scope: &Scope) -> Result<Vec<Trigger>, StoreError> {
    let find = |db: &Engine| {
        let mut triggers = Vec::new();
        for trigger in rows(db, scope).filter_map(|row| row.trigger.clone()) {
            triggers.extend((!triggers.contains(&trigger)).then_some(trigger));
        }
        triggers
    };
    store.read(SEARCHING, find).await
}

pub(super) async fn pending_replays(
    store: &ModelStore,
    scope: &Scope,
    triggers: &[Trigger],
    from: i64,
    limit: usize,
) -> Result<Vec<PendingReplay>, StoreError> {
    let is_selected =
        |row: &&FailureRow| row.id >= from && row.trigger.as_ref().is_some_and(|it| triggers.contains(it));
    let find = |db: &Engine| {
        rows(db, scope).filter(is_selected).take(limit).map(|row| pending(db, scope, row)).collect()
    };
    store.read(SEARCHING, find).await
}

pub(super) async fn replay(
    store: &ModelStore,
    scope: &Scope,
    rows: &[PendingReplay],
    request: &LeaseRequest,
) -> Result<Leased, StoreError> {
    const CALL: &str = "running stored messages again";
    let mut session = store.session().await?;
    let ids = Vec::from_iter(rows.iter().map(|row| row.id));
    let locked = session.write(CALL, move |db| changes::lock_keys(db, &ids)).await?;
    let rows = rows.to_vec();
    let due = session.write(CALL, move |db| make_due(db, &rows, &locked)).await?;
    leasing::lease_rows(&mut session, scope, request, &due).await
}

pub(super) async fn toggle_set_aside(store: &ModelStore, rows: &[PendingReplay]) -> Result<(), StoreError> {
    let rows = rows.to_vec();
    let toggle = move |db: &mut Engine| {
        let locked = changes::lock_keys(db, &Vec::from_iter(rows.iter().map(|row| row.id)))?;
        for wanted in &rows {
            let row = db.failures.lock(&wanted.id)?.filter(|row| row.trigger == wanted.stamp.trigger);
            if let Some((row, (key_id, route))) = row.zip(wanted.toggled()) {
                table::put(db, FailureRow { key_id, trigger: Some(Trigger::Route(route)), ..row })?;
            }
        }
        changes::delete_empty_keys(db, &locked)
    };
    store.change_durably("moving dead letters that wait for a route", toggle).await
}

pub(super) async fn remove_triggers(store: &ModelStore, rows: &[i64]) -> Result<(), StoreError> {
    let rows = rows.to_vec();
    let remove = move |db: &mut Engine| {
        let is_dead = |row: &FailureRow| !row.is_waiting();
        rows.iter().try_for_each(|id| db.failures.update_if(id, is_dead, |row| row.trigger = None).map(drop))
    };
    store.change_durably(KEEPING, remove).await
}

pub(super) async fn keep_changed_keys(
    store: &ModelStore,
    scope: &Scope,
    rows: &[PendingReplay],
) -> Result<Vec<i64>, StoreError> {
    let changed = changed_keys::untracked(&mut store.session().await?, scope, rows).await?;
    if !changed.is_empty() {
        let rows = changed.clone();
        store
            .change_durably(KEEPING, move |db| rows.iter().try_for_each(|id| keep_untracked(db, *id)))
            .await?;
    }
    Ok(changed)
}
