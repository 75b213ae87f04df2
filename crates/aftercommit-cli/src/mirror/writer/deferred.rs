//! Changes that conflict with other rows.
//!
//! During a resend, or while one partition is ahead of another, the copy has rows from different times, which may share a unique
//! value. Waiting in place could last for ever, because the event that ends the conflict may be behind this one. Deleting the other
//! row could lose it. So the change is stored, the row's later changes are added to it, and it is written once it fits.

use std::collections::BTreeSet;

use time::OffsetDateTime;

use super::Writer;
use crate::mirror::MirrorStore;
use crate::mirror::change::{Change, Key, Row};
use crate::mirror::error::MirrorError;
use crate::mirror::state::Deferred;

/// For each partition. Its record holds them all, and each transaction rewrites that.
const MAX_DEFERRED: usize = 1000;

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
        if earlier.is_none() && deferred.len() >= MAX_DEFERRED {
            return Err(MirrorError::Conflict(format!(
                "{reason} ({MAX_DEFERRED} rows are already deferred)"
            )));
        }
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

    /// Tries the deferred changes of these partitions again, and returns how many were written.
    pub(crate) async fn retry(&mut self, partitions: BTreeSet<String>) -> Result<usize, MirrorError> {
        self.state.lock_partitions::<S>(self.db, partitions.clone()).await?;
        let (before, mut conflicting) = (self.state.deferred_reasons().count(), Vec::new());
        for name in &partitions {
            for mut deferred in std::mem::take(&mut self.state.partition(name).deferred) {
                self.resolve(&mut deferred.change).await?;
                match self.write(&[&deferred.change]).await {
                    Ok(()) => continue,
                    Err(error @ MirrorError::Database(_)) => return Err(error),
                    Err(error) => deferred.reason = error.to_string(),
                }
                conflicting.push(deferred.change.clone());
                self.state.partition(name).deferred.push(deferred);
            }
        }
        if conflicting.len() > 1 {
            let written = self.write_together(conflicting).await?;
            for partition in self.state.partitions.values_mut() {
                partition.deferred.retain(|it| !written.contains(&it.change.key));
            }
        }
        Ok(before - self.state.deferred_reasons().count())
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
        match self.write(&Vec::from_iter(&whole)).await {
            Ok(()) => Ok(keys),
            Err(error @ MirrorError::Database(_)) => Err(error),
            Err(_) => Ok(BTreeSet::new()),
        }
    }
}
