//! Carries large values through a change of the primary key, which Debezium sends as a delete and an insert that omits them.

use std::collections::HashSet;

use super::{Step, Writer};
use crate::MirrorStore;
use crate::change::{Cell, Change, Row};
use crate::error::MirrorError;
use crate::state::KeyChange;

impl<S: MirrorStore> Writer<'_, S> {
    /// Applies either half. Only the first arrival of each is recorded, and only once it has succeeded.
    pub(super) async fn change_key(
        &mut self,
        step: &Step<'_>,
        mut change: Change,
        name: &str,
    ) -> Result<(), MirrorError> {
        let (known, mut new) = (self.state.key_change::<S>(self.db, name).await?, KeyChange::default());
        if let Some(row) = &mut change.row {
            // Without a position, a resend cannot be told from another row that moves between the same keys.
            let is_same_row = known.needed.is_none() || step.received.event.log_position.is_some();
            row.key_change = is_same_row.then(|| name.to_owned());
            new.needed = Some(row.unchanged().cloned().collect());
        } else if known.old_row.is_none() {
            let deferred = self.deferred_change(&step.received.partition, &change.key).await?;
            new.old_row = Some(self.row_after(&deferred).await?.unwrap_or_default());
        }
        self.write_or_defer(&step.received.partition, &change).await?;
        let KeyChange { old_row, needed } = self.state.key_change::<S>(self.db, name).await?;
        (*old_row, *needed) = (old_row.take().or(new.old_row), needed.take().or(new.needed));
        if let (Some(row), Some(needed)) = (old_row, needed) {
            row.cells.retain(|column, _| needed.contains(column));
        }
        Ok(())
    }

    /// Takes unchanged values from the old row, which may itself have been waiting for an earlier key change.
    pub(super) async fn fill_unchanged(&mut self, row: &mut Row) -> Result<(), MirrorError> {
        let mut seen = HashSet::new();
        while let Some(name) = row.key_change.clone().filter(|name| seen.insert(name.clone())) {
            let Some(old) = self.state.key_change::<S>(self.db, &name).await?.old_row.clone() else { break };
            let mut old = self.with_current_columns(old);
            for (column, cell) in row.cells.iter_mut().filter(|(_, cell)| **cell == Cell::Unchanged) {
                *cell = old.cells.remove(column).unwrap_or(Cell::Unchanged);
            }
            row.key_change = old.key_change;
        }
        if row.is_complete() {
            row.key_change = None;
        }
        Ok(())
    }

    /// The row that the table would have after this change.
    pub(super) async fn row_after(&mut self, change: &Change) -> Result<Option<Row>, MirrorError> {
        let is_whole = |row: &Row| {
            let is_known = |name: &str| matches!(row.cells.get(name), Some(Cell::Value(_)));
            self.table.columns.iter().all(|column| column.is_generated || is_known(&column.name))
        };
        if change.row.as_ref().is_some_and(is_whole) {
            return Ok(change.row.clone());
        }
        let row = S::read(self.db, &self.table, &change.key).await?.map(|values| {
            let columns = self.table.columns.iter().zip(values).filter(|(column, _)| !column.is_generated);
            Row {
                cells: columns.map(|(it, value)| (it.name.as_str().into(), Cell::Value(value))).collect(),
                key_change: None,
            }
        });
        let mut current = Change { key: change.key.clone(), deletes: false, row };
        current.then(change);
        Ok(current.row)
    }
}
