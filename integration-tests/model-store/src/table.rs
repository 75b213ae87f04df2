//! A table with row locks and uncommitted row versions.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use crate::error::{ConnectionId, Executed, Interrupt};

/// One execution of a statement. The default belongs to no connection, and sees only committed rows.
#[derive(Clone, Copy, Default)]
pub(crate) struct Execution {
    pub(crate) connection: ConnectionId,
    /// Increases with every execution.
    pub(crate) number: u64,
}

struct Lock<V> {
    holder: Execution,
    /// Each with the number of the execution that wrote it. `None` is a deletion.
    versions: Vec<(u64, Option<V>)>,
}

/// Every method acts for the [current](Transactional::enter) execution.
pub(crate) struct Table<K, V> {
    committed: BTreeMap<K, V>,
    locks: BTreeMap<K, Lock<V>>,
    current: Execution,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { committed: BTreeMap::new(), locks: BTreeMap::new(), current: Execution::default() }
    }
}

impl<K: Ord + Clone, V: Clone> Table<K, V> {
    fn own_version<'a>(&self, lock: &'a Lock<V>) -> Option<&'a (u64, Option<V>)> {
        lock.versions.last().filter(|_| lock.holder.connection == self.current.connection)
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        match self.locks.get(key).and_then(|lock| self.own_version(lock)) {
            Some((_, row)) => row.as_ref(),
            None => self.committed.get(key),
        }
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Whether this transaction has written the row.
    pub(crate) fn has_written(&self, key: &K) -> bool {
        self.locks.get(key).and_then(|lock| self.own_version(lock)).is_some()
    }

    /// The visible rows in the order of their keys, except that this transaction's versions come last.
    pub(crate) fn range(&self, keys: impl RangeBounds<K> + Clone) -> impl Iterator<Item = (&K, &V)> {
        let own = self.locks.range(keys.clone());
        let own = own.filter_map(|(key, lock)| Some((key, self.own_version(lock)?.1.as_ref()?)));
        self.committed
            .range(keys)
            .filter(|(key, _)| self.locks.is_empty() || !self.has_written(key))
            .chain(own)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.range(..)
    }

    pub(crate) fn keys_where(&self, condition: impl Fn(&K, &V) -> bool) -> Vec<K> {
        self.iter().filter(|(key, row)| condition(key, row)).map(|(key, _)| key.clone()).collect()
    }

    /// This transaction's changes, each with the row before and after it.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&K, Option<&V>, Option<&V>)> {
        self.locks.iter().filter_map(|(key, lock)| {
            self.own_version(lock).map(|(_, row)| (key, self.committed.get(key), row.as_ref()))
        })
    }

    fn acquire(&mut self, key: &K) -> Executed<&mut Lock<V>> {
        let lock =
            self.locks.entry(key.clone()).or_insert(Lock { holder: self.current, versions: Vec::new() });
        match lock.holder.connection {
            holder if holder == self.current.connection => Ok(lock),
            holder => Err(Interrupt::LockedBy(holder)),
        }
    }

    fn write(&mut self, key: &K, row: Option<V>) -> Executed {
        let number = self.current.number;
        self.acquire(key).map(|lock| lock.versions.push((number, row)))
    }

    /// `FOR UPDATE SKIP LOCKED`.
    pub(crate) fn try_lock(&mut self, key: &K) -> bool {
        self.acquire(key).is_ok()
    }

    /// Locks a key, whether or not it has a row, as `INSERT … ON CONFLICT DO UPDATE` does.
    pub(crate) fn lock(&mut self, key: &K) -> Executed<Option<V>> {
        self.acquire(key)?;
        Ok(self.get(key).cloned())
    }

    /// `SELECT … WHERE condition FOR UPDATE`.
    pub(crate) fn lock_if(&mut self, key: &K, condition: impl FnOnce(&V) -> bool) -> Executed<Option<V>> {
        if self.get(key).is_some_and(condition) { self.lock(key) } else { Ok(None) }
    }

    pub(crate) fn put(&mut self, key: &K, row: V) -> Executed {
        self.write(key, Some(row))
    }

    /// `INSERT … ON CONFLICT DO NOTHING`, which waits for a writer of the row and does not lock a duplicate.
    pub(crate) fn insert(&mut self, key: &K, row: V) -> Executed<bool> {
        if self.locks.get(key).is_some_and(|lock| !lock.versions.is_empty()) {
            self.acquire(key)?;
        }
        if self.contains(key) { Ok(false) } else { self.put(key, row).map(|()| true) }
    }

    /// Changes the row, or `initial` if there is none.
    pub(crate) fn upsert<T>(&mut self, key: &K, initial: V, change: impl FnOnce(&mut V) -> T) -> Executed<T> {
        let mut row = self.lock(key)?.unwrap_or(initial);
        let result = change(&mut row);
        self.put(key, row).map(|()| result)
    }

    pub(crate) fn update_if(
        &mut self,
        key: &K,
        condition: impl FnOnce(&V) -> bool,
        change: impl FnOnce(&mut V),
    ) -> Executed<bool> {
        let Some(mut row) = self.lock_if(key, condition)? else { return Ok(false) };
        change(&mut row);
        self.put(key, row).map(|()| true)
    }

    pub(crate) fn update(&mut self, key: &K, change: impl FnOnce(&mut V)) -> Executed {
        self.update_if(key, |_| true, change).map(drop)
    }

    pub(crate) fn update_where(
        &mut self,
        condition: impl Fn(&V) -> bool,
        change: impl Fn(&mut V),
    ) -> Executed {
        self.keys_where(|_, row| condition(row)).iter().try_for_each(|key| self.update(key, &change))
    }

    pub(crate) fn update_all(&mut self, change: impl Fn(&mut V)) -> Executed {
        self.update_where(|_| true, change)
    }

    pub(crate) fn delete_if(&mut self, key: &K, condition: impl FnOnce(&V) -> bool) -> Executed<Option<V>> {
        let Some(row) = self.lock_if(key, condition)? else { return Ok(None) };
        self.write(key, None).map(|()| Some(row))
    }

    pub(crate) fn delete(&mut self, key: &K) -> Executed {
        self.delete_if(key, |_| true).map(drop)
    }

    pub(crate) fn delete_where(&mut self, condition: impl Fn(&K, &V) -> bool) -> Executed {
        self.keys_where(condition).iter().try_for_each(|key| self.delete(key))
    }
}

/// The part of a table that does not depend on its columns.
pub(crate) trait Transactional {
    fn enter(&mut self, execution: Execution);

    /// Discards the transaction's versions from this execution on, and keeps its locks.
    fn undo(&mut self, from: u64);

    /// Releases the locks that the transaction acquired from this execution on, and commits their remaining versions.
    fn release(&mut self, from: u64);
}

impl<K: Ord, V> Transactional for Table<K, V> {
    fn enter(&mut self, execution: Execution) {
        self.current = execution;
    }

    fn undo(&mut self, from: u64) {
        for lock in self.locks.values_mut().filter(|lock| lock.holder.connection == self.current.connection) {
            lock.versions.retain(|(number, _)| *number < from);
        }
    }

    fn release(&mut self, from: u64) {
        if self.locks.is_empty() {
            return;
        }
        let is_released =
            |holder: Execution| holder.connection == self.current.connection && holder.number >= from;
        for (key, mut lock) in self.locks.extract_if(.., |_, lock| is_released(lock.holder)) {
            match lock.versions.pop() {
                Some((_, Some(row))) => self.committed.insert(key, row),
                Some((_, None)) => self.committed.remove(&key),
                None => None,
            };
        }
    }
}
