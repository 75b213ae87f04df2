//! Which table a source's events are from. Topic routing can put those of several tables, with equal keys, into one source.

use aftercommit::core::driver::dead_letter::readable;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::Mirror;
use super::error::MirrorError;
use super::event::{Event, Operation, qualified_names};

/// Enough for any table with its schema, because the name is copied from the error into the config.
const MAX_NAME: usize = 300;

/// Others omit values in their own ways. For example, MongoDB's omits a removed field, which would keep its value.
const TESTED_CONNECTORS: [&str; 3] = ["postgresql", "mysql", "mariadb"];

/// The names in the first events that had them. It is stored in [records](super::state).
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Original {
    #[serde(rename = "original")]
    pub(super) table: Option<String>,
    pub(super) database: Option<SmolStr>,
    server: Option<SmolStr>,
    key_name: Option<String>,
}

impl Original {
    /// Whether the event has a kind of name that is not recorded yet.
    pub(super) const fn lacks_name_of(&self, event: &Event) -> bool {
        self.table.is_none() && event.table.is_some()
            || self.database.is_none() && event.database.is_some()
            || self.server.is_none() && event.server.is_some()
            || self.key_name.is_none() && event.key_name.is_some()
    }

    /// Takes the missing names from an applied event. A tombstone's key cannot be matched with a table, so it could be another's.
    pub(super) fn record(&mut self, event: &Event, mirror: &Mirror) {
        if event.operation != Operation::Tombstone && !mirror.skips(event) {
            self.table = self.table.take().or_else(|| event.table.clone());
            self.database = self.database.take().or_else(|| event.database.clone());
            self.server = self.server.take().or_else(|| event.server.clone());
            self.key_name = self.key_name.take().or_else(|| event.key_name.clone());
        }
    }

    /// If the event is from another table, the shortest names that tell its table from the recorded one.
    fn other_table(&self, event: &Event) -> Option<[String; 2]> {
        let is_other =
            |own: Option<&str>, recorded: Option<&str>| own.zip(recorded).is_some_and(|(a, b)| a != b);
        let is_other_table = is_other(event.table.as_deref(), self.table.as_deref());
        let is_other_database = is_other(event.database.as_deref(), self.database.as_deref());
        if !is_other_table && !is_other_database && !is_other(event.server.as_deref(), self.server.as_deref())
        {
            return None;
        }
        let recorded = qualified_names(self.table.as_deref(), [&self.database, &self.server]);
        let names = event.table_names().into_iter().zip(recorded).find(|(own, recorded)| own != recorded)?;
        Some(<[String; 2]>::from(names).map(|it| readable(&it, MAX_NAME)))
    }

    /// Refuses an event that may be about other rows than the copy's, or that may not have the meaning that a mirror assumes.
    pub(super) fn check(&self, event: &Event, mirror: &Mirror) -> Result<(), MirrorError> {
        if mirror.skips(event) {
            return Ok(());
        }
        if let Some(connector) = event.connector.as_deref().filter(|it| !TESTED_CONNECTORS.contains(it)) {
            return Err(MirrorError::Mismatch(format!(
                "the event is from Debezium's {} connector, and a mirror applies only those of {} exactly; in the config file, \
                 replace `mirror` with statements",
                readable(connector, MAX_NAME),
                TESTED_CONNECTORS.join(", ")
            )));
        }
        let difference = |name: &Option<String>, recorded: &Option<String>| {
            let names = [name.as_ref()?, recorded.as_ref()?];
            (names[0] != names[1] && !mirror.merges).then(|| names.map(|it| readable(it, MAX_NAME)))
        };
        let copy = &mirror.table;
        // Not a dead letter: once a delete was discarded, its tombstone could look like one of this table.
        if let Some([table, recorded]) = self.other_table(event).filter(|_| !mirror.merges) {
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
