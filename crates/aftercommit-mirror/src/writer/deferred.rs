//! Changes that conflict with other rows.
//!
//! During a resend, or while one partition is ahead of another, the copy has rows from different times, which may share a unique
//! value. Waiting in place could last for ever, because the event that ends the conflict may be behind this one. Deleting the other
//! row could lose it. So the change is stored, the row's later changes are added to it, and it is written once it fits.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use time::OffsetDateTime;

use super::{TIME_BUDGET, Writer};
use crate::MirrorStore;
use crate::change::{Change, Key, Row};
use crate::error::MirrorError;
use crate::state::Deferred;
use crate::target::Savepoint;

impl<S: MirrorStore> Writer<'_, S> {
    pub(super) async fn write_or_defer(
        &mut self,
        partition: &str,
        later: &Change,
    ) -> Result<(), MirrorError> {
        let mut change = self.deferred_change(partition, &later.key).await?;
        change.then(later);
        self.resolve(&mut change).await?;
        let reason = match self.write(&[&change]).await {
            Err(MirrorError::Conflict(reason)) => Some(reason),
            written => written.map(|()| None)?,
        };
        let deferred = &mut self.state.partition(partition).deferred;
        let earlier = deferred.extract_if(.., |it| it.change.key == change.key).next();
        let Some(reason) = reason else { return Ok(()) };
        let since = earlier.map_or_else(|| OffsetDateTime::now_utc().unix_timestamp(), |it| it.since);
        deferred.push(Deferred { change, reason, since });
        Ok(())
    }

    /// A row's deferred change, or one that does nothing.
    pub(super) async fn deferred_change(
        &mut self,
        partition: &str,
        key: &Key,
    ) -> Result<Change, MirrorError> {
        let deferred = self.state.partition(partition).deferred_change(key).cloned();
        let mut change = deferred.unwrap_or_else(|| Change { key: key.clone(), deletes: false, row: None });
        self.resolve(&mut change).await?;
        Ok(change)
    }

    /// Brings a change up to date with the table and the key changes.
    async fn resolve(&mut self, change: &mut Change) -> Result<(), MirrorError> {
        if let Some(row) = &mut change.row {
            *row = self.with_current_columns(std::mem::take(row));
            self.fill_unchanged(row).await?;
            // A foreign key has refused the delete, and a complete row replaces the old one without it.
            change.deletes &= !row.is_complete();
        }
        Ok(())
    }

    /// A stored row may have a column that was since renamed or dropped, as an earlier event may have such a field.
    pub(super) fn with_current_columns(&self, row: Row) -> Row {
        let current = |name: &str| {
            let name =
                if self.table.column(name).is_some() { name } else { self.mirror.column_name(name)? };
            Some(self.table.column(name).map_or(name, |column| &column.name).into())
        };
        let cells = row.cells.into_iter().filter_map(|(name, cell)| Some((current(&name)?, cell)));
        Row { cells: cells.collect(), ..row }
    }

    /// Locks these partitions, and these records of their overflow.
    pub(crate) async fn load(
        &mut self,
        partitions: BTreeSet<String>,
        overflow: BTreeSet<String>,
    ) -> Result<(), MirrorError> {
        self.state.lock_partitions::<S>(self.db, partitions).await?;
        Ok(self.state.load_overflow::<S>(self.db, overflow).await?)
    }

    /// Tries the deferred changes of the locked partitions again, and returns how many were written.
    ///
    /// `first` and `budget` are those of [`retry_alone`](Self::retry_alone).
    pub(crate) async fn retry(&mut self, first: usize, budget: Duration) -> Result<usize, MirrorError> {
        let mut written = 0;
        for name in Vec::from_iter(self.state.partitions.keys().cloned()) {
            let all = self.take_deferred(&name).await?;
            // Many rows often wait for the same one.
            if all.len() > 1
                && self.try_write(&Vec::from_iter(all.iter().map(|it| &it.change))).await?.is_ok()
            {
                written += all.len();
                continue;
            }
            self.state.partition(&name).deferred = all;
        }
        written += self.retry_alone(first, budget).await?;
        Ok(written + self.retry_together().await?)
    }

    /// Writes the changes one by one until the budget is spent. It starts at the index `first`, and wraps around.
    async fn retry_alone(&mut self, first: usize, budget: Duration) -> Result<usize, MirrorError> {
        let mut changes = Vec::new();
        for (name, partition) in &self.state.partitions {
            changes.extend(partition.deferred.iter().map(|it| (name.clone(), it.change.clone())));
        }
        let Some(first) = first.checked_rem(changes.len()) else { return Ok(0) };
        changes.rotate_left(first);
        let began = Instant::now();
        let mut written = 0;
        for (name, change) in changes {
            let outcome = self.try_write(&[&change]).await?;
            let deferred = &mut self.state.partition(&name).deferred;
            if let Err(reason) = outcome {
                if let Some(refused) = deferred.iter_mut().find(|it| it.change.key == change.key) {
                    refused.reason = reason;
                }
            } else {
                deferred.retain(|it| it.change.key != change.key);
                written += 1;
            }
            if began.elapsed() >= budget {
                break;
            }
        }
        Ok(written)
    }

    /// Like [`retry`](Self::retry), but writes the changes as one set.
    pub(crate) async fn retry_together(&mut self) -> Result<usize, MirrorError> {
        let mut changes = Vec::new();
        for name in Vec::from_iter(self.state.partitions.keys().cloned()) {
            let all = self.take_deferred(&name).await?;
            changes.extend(all.iter().map(|it| it.change.clone()));
            self.state.partition(&name).deferred = all;
        }
        if changes.len() < 2 {
            return Ok(0);
        }
        let written = self.write_together(changes).await?;
        for partition in self.state.partitions.values_mut() {
            partition.deferred.retain(|it| !written.contains(&it.change.key));
        }
        Ok(written.len())
    }

    async fn take_deferred(&mut self, partition: &str) -> Result<Vec<Deferred>, MirrorError> {
        let mut all = std::mem::take(&mut self.state.partition(partition).deferred);
        for deferred in &mut all {
            self.resolve(&mut deferred.change).await?;
        }
        Ok(all)
    }

    /// The inner error is why the table refuses the changes.
    async fn try_write(&mut self, changes: &[&Change]) -> Result<Result<(), String>, MirrorError> {
        match self.write(changes).await {
            Err(error @ MirrorError::Database(_)) => Err(error),
            written => Ok(written.map_err(|error| error.to_string())),
        }
    }

    /// Rows that exchange their values conflict in any order. Returns the keys that were written.
    async fn write_together(&mut self, changes: Vec<Change>) -> Result<BTreeSet<Key>, MirrorError> {
        // A delete could cascade. One statement is enough if the constraint is deferrable.
        let reinserts = !S::dependencies(self.db, &self.table).await?.is_referenced;
        let (mut whole, mut keys) = (Vec::new(), BTreeSet::new());
        for change in changes {
            let row = self.row_after(&change).await?;
            if row.as_ref().is_none_or(Row::is_complete) && keys.insert(change.key.clone()) {
                whole.push(Change { deletes: change.deletes || reinserts, key: change.key, row });
            }
        }
        let deadline = Instant::now() + TIME_BUDGET;
        // A row that is left out keeps its old values, so the rows that wait for those are left out in the next round.
        while self.try_write(&Vec::from_iter(&whole)).await?.is_err() {
            let may_search = reinserts && Instant::now() < deadline;
            let refused =
                if may_search { self.find_refused(&whole, deadline).await? } else { BTreeSet::new() };
            if refused.is_empty() {
                return Ok(BTreeSet::new());
            }
            whole.retain(|change| !refused.contains(&change.key));
        }
        Ok(whole.into_iter().map(|change| change.key).collect())
    }

    /// Finds, until the deadline, the changes that the table refuses even without the old rows of them all. It writes nothing.
    async fn find_refused(
        &mut self,
        changes: &[Change],
        deadline: Instant,
    ) -> Result<BTreeSet<Key>, MirrorError> {
        let deletes = Vec::from_iter(changes.iter().map(|change| Change::delete(change.key.clone())));
        let mut refused = BTreeSet::new();
        S::savepoint(self.db, Savepoint::BeginTrial).await?;
        let is_cleared = self.try_write(&Vec::from_iter(&deletes)).await?.is_ok();
        let mut sets = Vec::from_iter(is_cleared.then_some(changes));
        while let Some(set) = sets.pop()
            && Instant::now() < deadline
        {
            if self.try_write(&Vec::from_iter(set)).await?.is_ok() {
                continue;
            }
            if let [change] = set {
                refused.insert(change.key.clone());
            } else {
                let (first, second) = set.split_at(set.len() / 2);
                sets.extend([second, first]);
            }
        }
        S::savepoint(self.db, Savepoint::EndTrial).await?;
        Ok(refused)
    }
}
