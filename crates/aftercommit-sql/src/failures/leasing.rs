//! The SQL of `FailureStore::lease`.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use aftercommit_core::{MessageId, StoreError};
use aftercommit_inbox::driver::failures::{
    DueRow, KeyId, LeaseRequest, Leased, LeasedKey, PendingReplay, Scope,
};
use time::OffsetDateTime;

use super::auto_replays::REPAIR;
use super::keys::{
    BY_DUE, IN_ORDER, LAST_APPLIED, blocking_dead_letter, due_from, first_waiting, has_key, in_scope,
    key_ids, reschedule,
};
use super::selection::{self, Candidate, Head, Rule};
use super::{changed_keys, envelope, storing, takeover};
use crate::executor::{Dialect, Durability, Executor, Row, Value, list};
use crate::scan_hint::ScanHint;

const CALL: &str = "leasing stored messages";

/// Partitions take turns among at least this many of the longest-due keys.
const MIN_DUE_KEYS: usize = 64;

/// What the last lease found. It affects only performance.
#[derive(Default)]
pub(super) struct LeaseHint {
    /// The due time of its first key, while there is a backlog.
    pub(super) due: ScanHint<OffsetDateTime>,
    /// How many rows of a key could run, on average.
    rows_per_key: AtomicUsize,
}

pub(super) async fn lease(
    db: &mut dyn Executor,
    scope: &Scope,
    request: &LeaseRequest,
    hint: &LeaseHint,
) -> Result<Leased, StoreError> {
    changed_keys::before_lease(db, scope, request).await?;
    let mut leased = Leased::default();
    if !request.keep.is_empty() || !request.release.is_empty() {
        let sql = release_and_renew(db.dialect(), scope, request);
        let owned: HashSet<_> = key_ids(&db.write(CALL, &sql, &[]).await?).into_iter().collect();
        leased.lost = request.keep.iter().filter(|key| !owned.contains(key)).copied().collect();
    }
    let candidates = candidates(db, scope, request, hint).await?;
    acquire_and_commit(db, scope, request, &candidates, leased).await
}

/// Like [`lease`], for these rows, whose keys have no owner and are locked by the open transaction.
pub(super) async fn lease_rows(
    db: &mut dyn Executor,
    scope: &Scope,
    request: &LeaseRequest,
    rows: &[&PendingReplay],
) -> Result<Leased, StoreError> {
    let keys = BTreeSet::from_iter(rows.iter().map(|row| row.key_id));
    let mut candidates = Vec::new();
    if !keys.is_empty() && request.limits.keys > 0 {
        let sql = format!(
            "{} {} WHERE {}",
            select_keys(db.dialect(), scope),
            db.dialect().using("PRIMARY"),
            has_key(&keys)
        );
        let keys =
            Vec::from_iter(db.write(CALL, &sql, &[]).await?.iter().filter_map(|row| due_key(scope, row)));
        candidates = with_heads(db, &keys, request.limits.rows_per_key).await?;
        let ids = Vec::from_iter(rows.iter().map(|row| row.id));
        candidates.iter_mut().for_each(|candidate| candidate.limit_to(&ids));
    }
    acquire_and_commit(db, scope, request, &candidates, Leased::default()).await
}

async fn acquire_and_commit(
    db: &mut dyn Executor,
    scope: &Scope,
    request: &LeaseRequest,
    candidates: &[Candidate],
    mut leased: Leased,
) -> Result<Leased, StoreError> {
    if !candidates.is_empty() {
        let chosen = selection::choose(candidates, request.limits);
        let keys: HashSet<_> = chosen.iter().map(|(key, _)| *key).collect();
        leased.keys =
            candidates.iter().map(|candidate| candidate.key).filter(|key| keys.contains(&key.id)).collect();
        let idle = Vec::from_iter(
            candidates
                .iter()
                .filter(|candidate| candidate.heads.is_empty())
                .map(|candidate| candidate.key.id),
        );
        let mut sql = vec![acquire(db.dialect(), request, &has_key(&keys))];
        sql.extend(
            (!idle.is_empty())
                .then(|| reschedule(db.dialect(), scope, request.limits.is_serial, &idle, "true")),
        );
        db.write(CALL, &sql.join("; "), &[]).await?;
        leased.rows = load(db, &chosen).await?;
    }
    db.commit(CALL, Durability::Unsynced).await?;
    changed_keys::after_lease(db, scope, &request.owner, leased).await
}

/// Returns the keys that the instance still owned.
fn release_and_renew(dialect: &Dialect, scope: &Scope, request: &LeaseRequest) -> String {
    let LeaseRequest { keep, release, handled, .. } = request;
    let is_owned = takeover::is_owned_by(dialect, &request.owner);
    let all = has_key(keep.iter().chain(release));
    let mut sql = vec![format!(
        "SELECT key_id FROM {{failure_keys}} {} WHERE {all} AND {is_owned} ORDER BY key_id {}",
        dialect.using("PRIMARY"),
        dialect.for_update
    )];
    sql.extend(
        request.renew.then(|| acquire(dialect, request, &format!("{} AND {is_owned}", has_key(keep)))),
    );
    sql.extend((!handled.is_empty()).then(|| storing::remove(dialect, handled)));
    sql.extend(
        (!release.is_empty())
            .then(|| reschedule(dialect, scope, request.limits.is_serial, release, &is_owned)),
    );
    sql.join("; ")
}

fn acquire(dialect: &Dialect, request: &LeaseRequest, keys: &str) -> String {
    let owner = (dialect.text)(&request.owner);
    let expiry = dialect.clock.after(request.duration);
    format!(
        "UPDATE {{failure_keys}} {} SET owner = {owner}, due_at = {expiry} WHERE {keys}",
        dialect.using("PRIMARY")
    )
}

/// Locks due keys, and returns them with the rows that may run now.
async fn candidates(
    db: &mut dyn Executor,
    scope: &Scope,
    request: &LeaseRequest,
    hint: &LeaseHint,
) -> Result<Vec<Candidate>, StoreError> {
    if request.limits.keys == 0 {
        return Ok(Vec::new());
    }
    let mut keys = Vec::from_iter(
        lock_due_keys(db, scope, request, &hint.due).await?.iter().filter_map(|row| due_key(scope, row)),
    );
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    if !request.limits.is_serial {
        keys = selection::in_turn(keys, request.last_partition);
    }
    keys.truncate(request.limits.keys);
    let per_key = selection::rows_per_key(keys.len(), request.limits);
    // A few keys with a backlog fill a lease, and the rows of the others would be read in vain.
    let expected = hint.rows_per_key.load(Ordering::Relaxed).clamp(1, per_key);
    let needed = if request.limits.is_serial { keys.len() } else { request.limits.rows.div_ceil(expected) };
    let (first, others) = keys.split_at(needed.clamp(1, keys.len()));
    let rows = |candidates: &[Candidate]| candidates.iter().map(|it| it.heads.len()).sum::<usize>();
    let mut candidates = with_heads(db, first, per_key).await?;
    if rows(&candidates) < request.limits.rows && !others.is_empty() {
        candidates.extend(with_heads(db, others, per_key).await?);
    }
    hint.rows_per_key.store(rows(&candidates) / candidates.len(), Ordering::Relaxed);
    Ok(candidates)
}

async fn with_heads(
    db: &mut dyn Executor,
    keys: &[(LeasedKey, Rule)],
    per_key: usize,
) -> Result<Vec<Candidate>, StoreError> {
    let sql = heads_of(db.dialect(), keys, per_key);
    let mut heads = HashMap::<_, Vec<_>>::new();
    for (key, head) in db.write(CALL, &sql, &[]).await?.iter().filter_map(head) {
        heads.entry(key).or_default().push(head);
    }
    Ok(keys
        .iter()
        .map(|&(key, rule)| Candidate::new(key, rule, heads.remove(&key.id).unwrap_or_default(), per_key))
        .collect())
}

/// Locks the longest-due keys. The hint can only delay a key's turn, never change the order of its rows.
async fn lock_due_keys(
    db: &mut dyn Executor,
    scope: &Scope,
    request: &LeaseRequest,
    hint: &ScanHint<OffsetDateTime>,
) -> Result<Vec<Row>, StoreError> {
    let dialect = db.dialect();
    let limit = request.limits.keys.max(MIN_DUE_KEYS);
    let not_kept =
        if request.keep.is_empty() { String::new() } else { format!("AND NOT {}", has_key(&request.keep)) };
    let sql = |from| {
        format!(
            "{} {} WHERE {} {} AND due_at <= {} {not_kept} ORDER BY due_at, first_id LIMIT {limit} {}",
            select_keys(dialect, scope),
            dialect.using("by_due"),
            in_scope(dialect, scope),
            due_from(dialect, from),
            dialect.clock.now,
            dialect.for_update_skip_locked,
        )
    };
    let cursor = |rows: &[Row]| rows.first().filter(|_| rows.len() == limit)?.time(6);
    // One lane keeps the order across keys, so it must see every due key.
    if let Some(from) = hint.start().filter(|_| !request.limits.is_serial) {
        let started = Instant::now();
        let rows = db.write(CALL, &sql(Some(from)), &[]).await?;
        if rows.len() == limit {
            hint.record_partial_scan(cursor(&rows), started.elapsed());
            return Ok(rows);
        }
    }
    let started = Instant::now();
    let rows = db.write(CALL, &sql(None), &[]).await?;
    // Unlike blocked events, keys before the cursor can all be leased, so it moves back to them.
    hint.reset();
    hint.record_full_scan(cursor(&rows), started.elapsed());
    Ok(rows)
}

/// The beginning of a query whose rows [`due_key`] reads.
fn select_keys(dialect: &Dialect, scope: &Scope) -> String {
    format!(
        "SELECT key_id, owner IS NOT NULL, next_sequence, CASE WHEN aggregate_id IS NOT NULL THEN {LAST_APPLIED} END, {}, partition_id, {} \
         FROM {{failure_keys}} AS k",
        blocking_dead_letter(dialect, scope, "k.key_id"),
        (dialect.clock.micros_of)("due_at"),
    )
}

fn due_key(scope: &Scope, row: &Row) -> Option<(LeasedKey, Rule)> {
    let rule = match (row.int(2), row.int(3)) {
        (Some(next), Some(last_applied)) if next - 1 <= last_applied => Rule::Consecutive { last_applied },
        (_, None) if scope.blocks_keys => Rule::InOrder { dead_letter: row.int(4) },
        _ => Rule::Due,
    };
    let mut key = LeasedKey::new(KeyId::parse(row.text(0)?)?, row.is_true(1));
    key.partition = row.int(5)?;
    Some((key, rule))
}

fn heads_of(dialect: &Dialect, keys: &[(LeasedKey, Rule)], per_key: usize) -> String {
    let columns = format!(
        "id, gap_sequence, size, due_at <= {}, state = 'retrying', message_key IS NOT NULL",
        dialect.clock.now
    );
    let mut queries = Vec::new();
    for order in [IN_ORDER, BY_DUE] {
        let keys = keys.iter().filter(|(_, rule)| (*rule == Rule::Due) == (order == BY_DUE));
        let keys = Vec::from_iter(keys.map(|(key, _)| format!("'{}'", key.id)));
        match dialect.any_of {
            _ if keys.is_empty() => {}
            Some(any_of) => queries.push(format!(
                "WITH k (key_id) AS ({}) SELECT k.key_id, {columns} FROM k CROSS JOIN {{failures}} AS f WHERE f.id {} ORDER BY {}",
                dialect.rows(keys),
                any_of(&first_waiting(dialect, "id", "k.key_id", order, per_key)),
                order.columns,
            )),
            None => queries
                .extend(keys.iter().map(|key| first_waiting(dialect, &format!("key_id, {columns}"), key, order, per_key))),
        }
    }
    queries.join("; ")
}

fn head(row: &Row) -> Option<(KeyId, Head)> {
    let id = row.int(1)?;
    let sequence = row.int(2)?;
    let size = row.int(3)?.try_into().unwrap_or(0);
    let [is_due, is_retry, has_key] = [4, 5, 6].map(|column| row.is_true(column));
    Some((KeyId::parse(row.text(0)?)?, Head { id, sequence, size, is_due, is_retry, has_key }))
}

async fn load(db: &mut dyn Executor, chosen: &[(KeyId, i64)]) -> Result<Vec<DueRow>, StoreError> {
    let Some(((_, first), others)) = chosen.split_first() else { return Ok(Vec::new()) };
    // With a parameter, PostgreSQL sends the bodies in binary instead of hexadecimal.
    let sql = format!(
        "SELECT id, envelope, message_key, body, message_id, CASE WHEN due_at <= {} THEN gap_last_applied END, awaits \
         FROM {{failures}} WHERE id IN ($1, {})",
        db.dialect().clock.now,
        list(others.iter().map(|(_, id)| id)),
    );
    let rows = db.write(CALL, &sql, &[Value::Int(Some(*first))]).await?;
    let rows: HashMap<_, _> = rows.iter().map(|row| (row.int(0), row)).collect();
    let due_row = |&(key, id): &(KeyId, i64)| {
        let row = rows.get(&Some(id))?;
        let (message, is_corrupt) = envelope::decode(row.text(1), row.bytes(2));
        let mut due = DueRow::new(id, key, message);
        due.ordering_key = row.bytes(2);
        due.message.body = row.bytes(3);
        due.message_id = row.text(4).and_then(|id| MessageId::new(id).ok());
        due.is_corrupt = is_corrupt;
        due.expired_gap = row.int(5);
        due.awaits_repair = row.text(6) == Some(REPAIR);
        Some(due)
    };
    Ok(chosen.iter().filter_map(due_row).collect())
}
