//! The change of one row, and how consecutive ones combine. These types are stored in [records](super::state).

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// The values of the primary key.
pub(super) type Key = Vec<String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) key: Key,
    /// Whether the existing row is deleted, before `row` is written.
    pub(super) deletes: bool,
    pub(super) row: Option<Row>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Row {
    /// By column. Other columns keep their values.
    pub(super) cells: BTreeMap<SmolStr, Cell>,
    /// The record of the key change that has the values of the unchanged cells.
    pub(super) key_change: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Cell {
    /// `None` is NULL.
    Value(Option<String>),
    /// The connector has omitted a large value.
    Unchanged,
}

impl Row {
    /// The columns whose values are unknown, without which the row cannot be inserted.
    pub(super) fn unchanged(&self) -> impl Iterator<Item = &SmolStr> {
        self.cells.iter().filter(|(_, cell)| **cell == Cell::Unchanged).map(|(name, _)| name)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unchanged().next().is_none()
    }

    pub(super) fn update(&mut self, later: &Self) {
        for (name, cell) in &later.cells {
            // After a key change, an unchanged value is that of another row.
            if *cell != Cell::Unchanged || later.key_change.is_some() || !self.cells.contains_key(name) {
                self.cells.insert(name.clone(), cell.clone());
            }
        }
        self.key_change = later.key_change.clone().or_else(|| self.key_change.take());
    }
}

impl Change {
    pub(super) const fn delete(key: Key) -> Self {
        Self { key, deletes: true, row: None }
    }

    /// Adds a later change of the same row.
    pub(super) fn then(&mut self, later: &Self) {
        match (&mut self.row, &later.row) {
            (Some(row), update) if !later.deletes => update.iter().for_each(|it| row.update(it)),
            (row, _) => row.clone_from(&later.row),
        }
        self.deletes |= later.deletes;
    }
}

/// Reduces changes to one for each row, in the order of each row's last.
pub(super) fn combine<'a>(changes: impl Iterator<Item = &'a Change>) -> Vec<Cow<'a, Change>> {
    let (mut combined, mut indexes) = (Vec::<Option<Cow<'a, Change>>>::new(), HashMap::new());
    for change in changes {
        let mut earlier =
            indexes.insert(&change.key, combined.len()).and_then(|index| combined[index].take());
        if let Some(earlier) = &mut earlier {
            earlier.to_mut().then(change);
        }
        combined.push(earlier.or(Some(Cow::Borrowed(change))));
    }
    combined.into_iter().flatten().collect()
}
