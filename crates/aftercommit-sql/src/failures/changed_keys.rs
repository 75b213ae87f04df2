//! Keeps messages from overtaking rows that were stored under another [`KeyRule`].
//!
//! A row that blocks its stored key also blocks its *current* key, which the instance's own rule gives its message. Rows are not
//! rewritten, because instances with the old and the new rule run side by side. Instead, each instance reads the blocking rows of other
//! rules once, and remembers those whose key has changed. A row only ever waits for rows with lower ids, so there is no cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use aftercommit_core::driver::key_rule::{KeyRule, keyless_partition};
use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::failures::{KeyId, LeaseRequest, Leased, PendingReplay, Scope};
use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::{envelope, triggers};

/// Every refresh lists these, which are usually all. Higher ids alone would miss replays and late commits.
pub(super) const NEWEST: Page = Page { ids: 0..i64::MAX, limit: 128 };

/// Older rows are listed in rotation at this rate, in pages of these sizes.
const ROWS_PER_MILLISECOND: usize = 5;
const MIN_PAGE: usize = 1000;
const MAX_PAGE: usize = 10_000;

const MAX_LOAD_ROWS: usize = 500;
const MAX_LOAD_BYTES: usize = 4 << 20;

/// After this long, a refresh begins no further page, so that its caller can report the progress or shut down.
const MAX_REFRESH: Duration = Duration::from_secs(2);

/// When a key that waits for another is inspected again. The spacing keeps many such keys from delaying the due ones.
const MIN_RECHECK: Duration = Duration::from_secs(1);
const MAX_RECHECK: Duration = Duration::from_secs(300);
const RECHECK_SPACING: Duration = Duration::from_millis(25);

/// Selects the blocking rows with the highest ids in a range.
pub(super) struct Page {
    pub(super) ids: Range<i64>,
    pub(super) limit: usize,
}

/// A row's id and, if it is of the scope's source and of another rule, its size.
pub(super) type Listed = (i64, Option<usize>);

pub(super) struct Loaded {
    pub(super) id: i64,
    pub(super) key_id: KeyId,
    pub(super) ordering_key: Option<Bytes>,
    pub(super) envelope: String,
    pub(super) body: Option<Bytes>,
    /// That of its key row, if it has one.
    pub(super) partition: Option<i64>,
}

/// The queries, each of which is a transaction of its own.
#[async_trait]
pub(super) trait BlockingRows: Send {
    /// Lists at least the page of the consumer's rows that are in the [`blocking_states`] or have `blocks_key`, in any order.
    async fn list(&mut self, scope: &Scope, page: &Page) -> Result<Vec<Listed>, StoreError>;

    async fn load(&mut self, ids: &[i64], with_bodies: bool) -> Result<Vec<Loaded>, StoreError>;

    /// Returns the lowest id of the blocking rows that are stored under each key.
    async fn first_ids(
        &mut self,
        scope: &Scope,
        keys: &BTreeSet<KeyId>,
    ) -> Result<BTreeMap<KeyId, i64>, StoreError>;

    /// Releases an owner's keys, and makes each due after its delay.
    async fn postpone(&mut self, owner: &str, keys: BTreeMap<KeyId, Duration>) -> Result<(), StoreError>;
}

pub(super) const fn blocking_states(scope: &Scope) -> &'static [State] {
    if scope.dead_letters_block {
        &[State::Waiting, State::Retrying, State::Dead]
    } else {
        &[State::Waiting, State::Retrying]
    }
}

#[derive(Default)]
struct Cache {
    /// The rule of each row that was read, which is 0 if the row records none.
    rules: BTreeMap<i64, u64>,
    /// The current key of each of those whose key has changed.
    current_keys: BTreeMap<i64, KeyId>,
    /// The same rows by current key and rule.
    by_key: BTreeSet<(KeyId, u64, i64)>,
    /// Lower ids have been listed, or are in `unlisted`.
    next_id: i64,
    unlisted: Vec<Range<i64>>,
    listed_rows: usize,
    /// Whether the last listing of [`NEWEST`] was empty.
    is_empty: bool,
    /// The id below which the rotation continues, and the time of its last page.
    rotation: Option<(i64, Instant)>,
    last_recheck: Option<Instant>,
}

/// What an instance knows. It is locked during each query, so that an older result cannot replace a newer one.
pub(super) struct ChangedKeys<'a> {
    scope: &'a Scope,
    rule: &'a KeyRule,
    cache: MutexGuard<'a, Cache>,
}

impl<'a> ChangedKeys<'a> {
    /// Returns `None` unless the scope is a consumer's, and its keys block.
    pub(super) async fn lock(scope: &'a Scope) -> Option<Self> {
        let rule = scope.key_rule.as_deref().filter(|_| scope.blocks_keys)?;
        Some(Self { scope, rule, cache: rule.cache::<Mutex<Cache>>()?.lock().await })
    }

    /// Whether the last refresh found neither a retry nor a dead letter.
    pub(super) fn found_no_rows(&self) -> bool {
        self.scope.dead_letters_block && self.cache.is_empty
    }

    /// Whether this is the current key of a row that is stored under another.
    pub(super) fn blocks(&self, key: KeyId) -> bool {
        self.first_of_each_rule(key).next().is_some()
    }

    fn first_of_each_rule(&self, key: KeyId) -> impl Iterator<Item = (u64, i64)> {
        let first_from = move |rule: u64| {
            let mut rows = self.cache.by_key.range((key, rule, 0)..=(key, u64::MAX, i64::MAX));
            rows.next().map(|(_, rule, id)| (*rule, *id))
        };
        std::iter::successors(first_from(0), move |(rule, _)| first_from(rule.checked_add(1)?))
    }

    /// Takes the listing of [`NEWEST`], and reads what is new. If that takes long, it returns a conflict and the next call continues.
    pub(super) async fn refresh<D: BlockingRows + ?Sized>(
        &mut self,
        db: &mut D,
        newest: Vec<Listed>,
    ) -> Result<(), StoreError> {
        let began = Instant::now();
        self.cache.is_empty = newest.is_empty();
        let known = self.cache.next_id;
        let next_id = newest.iter().map(|(id, _)| id + 1).fold(known.max(1), i64::max);
        let older = self.update(db, &NEWEST, newest).await?;
        self.cache.next_id = next_id;
        self.cache.unlisted.push(known..older.end);
        while let Some(ids) = self.next_unlisted() {
            if began.elapsed() >= MAX_REFRESH {
                let consumer = &self.scope.consumer;
                let checked = self.cache.listed_rows;
                tracing::info!(%consumer, checked, "checking stored messages for a changed ordering key");
                let what =
                    format!("still checking stored messages for a changed ordering key, {checked} so far");
                return Err(StoreError::new(Fault::Conflict, what));
            }
            self.cache.unlisted[0] = self.read(db, Page { ids, limit: MIN_PAGE }).await?;
            self.cache.listed_rows += MIN_PAGE;
        }
        self.cache.listed_rows = 0;
        let (below, since) = *self.cache.rotation.get_or_insert((0, began));
        let millis = usize::try_from(since.elapsed().as_millis()).unwrap_or(usize::MAX);
        let limit = millis.saturating_mul(ROWS_PER_MILLISECOND).min(MAX_PAGE);
        if !older.is_empty() && limit >= MIN_PAGE {
            let ids = if below == 0 { older } else { 0..below };
            self.cache.rotation = Some((self.read(db, Page { ids, limit }).await?.end, Instant::now()));
        }
        Ok(())
    }

    fn next_unlisted(&mut self) -> Option<Range<i64>> {
        self.cache.unlisted.retain(|ids| !ids.is_empty());
        self.cache.unlisted.first().cloned()
    }

    async fn read<D: BlockingRows + ?Sized>(
        &mut self,
        db: &mut D,
        page: Page,
    ) -> Result<Range<i64>, StoreError> {
        let listed = db.list(self.scope, &page).await?;
        self.update(db, &page, listed).await
    }

    /// Forgets the rows that have left the page, reads those that have entered it, and returns the rest of its range.
    async fn update<D: BlockingRows + ?Sized>(
        &mut self,
        db: &mut D,
        page: &Page,
        mut listed: Vec<Listed>,
    ) -> Result<Range<i64>, StoreError> {
        listed.sort_unstable_by(|a, b| b.cmp(a));
        listed.truncate(page.limit);
        let lowest = listed.get(page.limit - 1).map_or(page.ids.start, |(id, _)| *id);
        let mut sizes = BTreeMap::from_iter(listed.into_iter().filter_map(|(id, size)| Some((id, size?))));
        let Cache { rules, current_keys, by_key, .. } = &mut *self.cache;
        for (id, rule) in Vec::from_iter(rules.range(lowest..page.ids.end).map(|(id, rule)| (*id, *rule))) {
            if sizes.remove(&id).is_none() {
                rules.remove(&id);
                if let Some(key) = current_keys.remove(&id) {
                    by_key.remove(&(key, rule, id));
                }
            }
        }
        let batch_rows = rows_per_load(sizes.values().copied());
        for ids in Vec::from_iter(sizes.into_keys()).chunks(batch_rows) {
            let rows = db.load(ids, self.rule.reads_bodies()).await?;
            self.remember(rows).await?;
        }
        Ok(page.ids.start..lowest)
    }

    async fn remember(&mut self, rows: Vec<Loaded>) -> Result<(), StoreError> {
        for Derived { id, rule, stored_key, current_key } in derive(self.scope, self.rule, rows).await? {
            self.cache.rules.insert(id, rule);
            let has_changed = |key: &KeyId| *key != stored_key && key.set_aside() != stored_key;
            if let Some(key) = current_key.filter(has_changed) {
                self.cache.current_keys.insert(id, key);
                self.cache.by_key.insert((key, rule, id));
            }
        }
        Ok(())
    }

    /// Whether an earlier row of another rule has the row's current key. The rows of one rule keep the order of their stored keys.
    fn must_wait(&self, id: i64, stored_key: KeyId, first_ids: &BTreeMap<KeyId, i64>) -> bool {
        let rule_of = |id: i64| self.cache.rules.get(&id).copied().unwrap_or(self.rule.id());
        let changed = self.cache.current_keys.get(&id).copied();
        let unchanged = changed.and_then(|key| first_ids.get(&key)).map(|first| (rule_of(*first), *first));
        self.first_of_each_rule(changed.unwrap_or(stored_key))
            .chain(unchanged)
            .any(|(rule, first)| first < id && rule != rule_of(id))
    }

    fn recheck_delay(&mut self) -> Duration {
        let now = Instant::now();
        let after_last = self.cache.last_recheck.map_or(Duration::ZERO, |last| last + RECHECK_SPACING - now);
        let delay = after_last.clamp(MIN_RECHECK, MAX_RECHECK);
        self.cache.last_recheck = Some(now + delay);
        delay
    }
}

fn rows_per_load(sizes: impl Iterator<Item = usize>) -> usize {
    (MAX_LOAD_BYTES / sizes.fold(1, usize::max)).clamp(1, MAX_LOAD_ROWS)
}

struct Derived {
    id: i64,
    /// The rule that it was stored under, which is 0 if it records none.
    rule: u64,
    stored_key: KeyId,
    current_key: Option<KeyId>,
}

async fn derive(scope: &Scope, own_rule: &KeyRule, rows: Vec<Loaded>) -> Result<Vec<Derived>, StoreError> {
    let mut messages = Vec::new();
    let mut derived = Vec::new();
    for row in rows {
        let (rule, partition) = envelope::rule_and_partition(&row.envelope).unzip();
        let partition = partition.or(row.partition).map_or(0, i64::cast_unsigned);
        let partition = row.ordering_key.as_deref().and_then(keyless_partition).unwrap_or(partition);
        let (mut message, _) = envelope::decode(Some(&row.envelope), row.ordering_key);
        message.body = row.body;
        messages.push((message, partition));
        derived.push(Derived {
            id: row.id,
            rule: rule.unwrap_or(0),
            stored_key: row.key_id,
            current_key: None,
        });
    }
    let keys = own_rule.keys(messages).await.map_err(|reason| {
        StoreError::new(Fault::Unavailable, format!("deriving the keys of stored messages failed: {reason}"))
    })?;
    for (row, key) in derived.iter_mut().zip(keys) {
        row.current_key = key.map(|key| scope.key_id(&key));
    }
    Ok(derived)
}

/// Selects the dead letters that newer messages can overtake unnoticed: they do not block, and their key has changed.
pub(super) async fn untracked<D: BlockingRows + ?Sized>(
    db: &mut D,
    scope: &Scope,
    rows: &[PendingReplay],
) -> Result<Vec<i64>, StoreError> {
    let Some(rule) = scope.key_rule.as_deref() else { return Ok(Vec::new()) };
    let rows = Vec::from_iter(
        rows.iter().filter(|row| row.has_other_rule && triggers::can_be_overtaken(scope, row)),
    );
    let mut changed = Vec::new();
    for batch in rows.chunks(rows_per_load(rows.iter().map(|row| row.size))) {
        let ids = Vec::from_iter(batch.iter().map(|row| row.id));
        let mut loaded = db.load(&ids, rule.reads_bodies()).await?;
        loaded.retain(|row| !scope.dead_letter_blocks(row.ordering_key.as_deref()));
        let derived = derive(scope, rule, loaded).await?;
        changed.extend(derived.iter().filter(|it| it.current_key != Some(it.stored_key)).map(|it| it.id));
    }
    Ok(changed)
}

/// Finishes a long refresh while the instance has no leases that would expire meanwhile.
pub(super) async fn before_lease<D: BlockingRows + ?Sized>(
    db: &mut D,
    scope: &Scope,
    request: &LeaseRequest,
) -> Result<(), StoreError> {
    let has_leases = !request.keep.is_empty() || !request.release.is_empty();
    if !has_leases
        && let Some(mut changed) = ChangedKeys::lock(scope).await
        && (changed.cache.next_id == 0 || changed.next_unlisted().is_some())
    {
        let newest = db.list(scope, &NEWEST).await?;
        changed.refresh(db, newest).await?;
    }
    Ok(())
}

/// Removes the rows that have to wait for another key's, and releases the keys that have none left. It follows the lease's commit,
/// so that the application's key function never runs under a row lock.
pub(super) async fn after_lease<D: BlockingRows + ?Sized>(
    db: &mut D,
    scope: &Scope,
    owner: &str,
    mut leased: Leased,
) -> Result<Leased, StoreError> {
    if leased.rows.is_empty() {
        return Ok(leased);
    }
    let Some(mut changed) = ChangedKeys::lock(scope).await else { return Ok(leased) };
    let newest = db.list(scope, &NEWEST).await?;
    changed.refresh(db, newest).await?;
    let keys = BTreeSet::from_iter(
        leased.rows.iter().filter_map(|row| changed.cache.current_keys.get(&row.id).copied()),
    );
    let first_ids = if keys.is_empty() { BTreeMap::new() } else { db.first_ids(scope, &keys).await? };
    let mut waiting = BTreeSet::new();
    leased.rows.retain(|row| {
        waiting.extend(changed.must_wait(row.id, row.key_id, &first_ids).then_some(row.key_id));
        !waiting.contains(&row.key_id)
    });
    for row in &leased.rows {
        waiting.remove(&row.key_id);
    }
    leased.keys.retain(|key| !waiting.contains(&key.id));
    let delays = BTreeMap::from_iter(waiting.into_iter().map(|key| (key, changed.recheck_delay())));
    drop(changed);
    if !delays.is_empty() {
        db.postpone(owner, delays).await?;
    }
    Ok(leased)
}
