//! Which table a source's events are from. Topic routing can put those of several tables, with equal keys, into one source.

use aftercommit::core::dead_letter::readable;
use serde::{Deserialize, Serialize};

use super::Mirror;
use super::error::MirrorError;
use super::event::{Event, Operation};

/// Enough for any table with its schema, because the name is copied from the error into the config.
const MAX_NAME: usize = 300;

/// The names in the first events that had them. It is stored in [records](super::state).
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Original {
    #[serde(rename = "original")]
    table: Option<String>,
    key_name: Option<String>,
}

impl Original {
    /// Whether the event has a kind of name that is not recorded yet.
    pub(super) const fn lacks_name_of(&self, event: &Event) -> bool {
        self.table.is_none() && event.table.is_some() || self.key_name.is_none() && event.key_name.is_some()
    }

    /// Takes the missing names from an applied event. A tombstone's key cannot be matched with a table, so it could be another's.
    pub(super) fn record(&mut self, event: &Event, mirror: &Mirror) {
        if event.operation != Operation::Tombstone && !mirror.skips(event) {
            self.table = self.table.take().or_else(|| event.table.clone());
            self.key_name = self.key_name.take().or_else(|| event.key_name.clone());
        }
    }

    /// Refuses an event that may be about other rows than the copy's.
    pub(super) fn check(&self, event: &Event, mirror: &Mirror) -> Result<(), MirrorError> {
        if mirror.skips(event) {
            return Ok(());
        }
        let difference = |name: &Option<String>, recorded: &Option<String>| {
            let names = [name.as_ref()?, recorded.as_ref()?];
            (names[0] != names[1] && !mirror.merges).then(|| names.map(|it| readable(it, MAX_NAME)))
        };
        let copy = &mirror.table;
        // Not a dead letter: once a delete was discarded, its tombstone could look like one of this table.
        if let Some([table, recorded]) = difference(&event.table, &self.table) {
            return Err(MirrorError::Mismatch(format!(
                "the event is from {table}, but the earlier ones are from {recorded}; in the config file, add {table:?} to \
                 `exclude_tables`, or if both belong in {copy}, set merge = true"
            )));
        }
        Err(MirrorError::Invalid(match (&event.table, difference(&event.key_name, &self.key_name)) {
            _ if mirror.merges && event.operation == Operation::Truncate => {
                "one of the merged tables was truncated; delete its rows from the copy, and discard this message".to_owned()
            }
            (None, Some([name, recorded])) => format!(
                "the message's key is from {name}, but the earlier ones are from {recorded}; discard it, or if both belong in \
                 {copy}, set merge = true in the config file and replay it"
            ),
            (None, None) if !mirror.exclude_tables.is_empty() => format!(
                "the message does not name its table, and may be from one in `exclude_tables`; compare its row in {copy} with \
                 the original, and discard it; a source for each table avoids this"
            ),
            _ => return Ok(()),
        }))
    }
}
