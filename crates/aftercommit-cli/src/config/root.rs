//! The top-level table of the config file.

use aftercommit_diagnostics::command::CommandError;

use super::mirror::MIRROR_KEYS;
use super::read::FILE_KEYS;
use super::table::{Entry, flag};

/// The top-level table, whose keys are all known.
pub(super) struct Root<'a> {
    pub(super) table: Entry<'a>,
    entries: Vec<Entry<'a>>,
}

impl<'a> Root<'a> {
    pub(super) fn new(table: Entry<'a>) -> Result<Self, CommandError> {
        table.keys_with(FILE_KEYS, MIRROR_KEYS)?;
        Ok(Self { entries: table.entries()?, table })
    }

    pub(super) fn get(&self, key: &str) -> Option<Entry<'a>> {
        self.entries.iter().find(|entry| entry.name == key).cloned()
    }

    pub(super) fn required(&self, key: &str, example: &str) -> Result<Entry<'a>, CommandError> {
        self.get(key).ok_or_else(|| self.table.missing(key, example))
    }

    pub(super) fn read<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&Entry<'a>) -> Result<T, CommandError>,
    ) -> Result<Option<T>, CommandError> {
        self.get(key).as_ref().map(parse).transpose()
    }

    pub(super) fn flag(&self, key: &str, default: bool) -> Result<bool, CommandError> {
        flag(self.get(key), default)
    }

    /// Fails at the first of these keys that the file sets to `value`.
    pub(super) fn refuse(&self, keys: &[&str], value: bool, reason: &str) -> Result<(), CommandError> {
        for entry in keys.iter().filter_map(|key| self.get(key)) {
            if entry.boolean()? == value {
                return Err(entry.at.error(reason));
            }
        }
        Ok(())
    }
}
