//! Keeps a table equal to the original from which Debezium captures changes.
//!
//! A message is parsed as an [`event`]. Each field is [decoded](decode) and [encoded](encode) for its column, which gives the
//! [`change`] of one row. The [`writer`] applies the changes to the [`target`] in log order, and keeps its [`state`] in the same
//! transaction. A connector resends everything from some point on, so its resends are applied like any other event.
//!
//! Events do not show every cause of a difference. So two [commands](command) read the original: one [inspects](inspect) its
//! definition, and the other [compares](verify) its rows with the copy's.

#[cfg(feature = "_database")]
mod change;
#[cfg(feature = "_database")]
mod check;
#[cfg(feature = "_database")]
pub(crate) mod command;
mod datum;
mod decode;
mod encode;
#[cfg(feature = "_database")]
mod error;
pub(crate) mod event;
#[cfg(feature = "_database")]
mod handler;
#[cfg(feature = "_database")]
mod history;
#[cfg(feature = "_database")]
mod inspect;
#[cfg(feature = "_database")]
mod maintenance;
#[cfg(feature = "_database")]
mod original;
#[cfg(feature = "_database")]
mod pair;
#[cfg(feature = "_database")]
mod records;
pub(crate) mod schema;
#[cfg(test)]
#[cfg(feature = "_database")]
mod simulation;
#[cfg(feature = "_database")]
mod state;
#[cfg(feature = "_database")]
mod statements;
pub(crate) mod table;
#[cfg(feature = "_database")]
mod target;
#[cfg(test)]
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod test_store;
#[cfg(feature = "_database")]
mod translate;
#[cfg(feature = "_database")]
mod verify;
#[cfg(feature = "_database")]
mod writer;

use std::collections::BTreeMap;

use self::schema::Type;
#[cfg(feature = "_database")]
pub(crate) use self::{
    check::{check, review, scope},
    error::MirrorError,
    handler::MirrorHandler,
    maintenance::Maintenance,
    state::State,
    writer::{Received, Writer},
};

/// A database that can hold a mirror.
#[cfg(feature = "_database")]
pub(crate) trait MirrorStore: target::Target + records::Records {}

#[cfg(feature = "_database")]
impl<S: target::Target + records::Records> MirrorStore for S {}

/// The default of Debezium's `unavailable.value.placeholder`.
pub(crate) const DEFAULT_PLACEHOLDER: &str = "__debezium_unavailable_value";

/// What the config file says about one mirrored source.
#[derive(Clone, Debug)]
pub(crate) struct Mirror {
    pub(crate) table: String,
    pub(crate) exclude: Vec<String>,
    /// Column names by field.
    pub(crate) rename: BTreeMap<String, String>,
    /// By field, for events without a schema.
    pub(crate) types: BTreeMap<String, Type>,
    pub(crate) placeholder: String,
    /// Whether events may come from several tables, such as shards.
    pub(crate) merges: bool,
    /// The tables whose events are skipped, each by one of its [names](event::Event::table_names).
    pub(crate) exclude_tables: Vec<String>,
    /// Whether the copy's primary key identifies the original's rows, although their messages have no key.
    pub(crate) allows_keyless: bool,
}

impl Mirror {
    pub(crate) fn new(table: String) -> Self {
        let placeholder = DEFAULT_PLACEHOLDER.to_owned();
        Self {
            table,
            exclude: Vec::new(),
            rename: BTreeMap::new(),
            types: BTreeMap::new(),
            placeholder,
            merges: false,
            exclude_tables: Vec::new(),
            allows_keyless: false,
        }
    }

    /// Whether the event is known to concern no row of the copy.
    fn skips(&self, event: &event::Event) -> bool {
        // This runs several times for each event, so the names are built only for an entry that could be one of them.
        let may_name = |entry: &&String| event.table.as_ref().is_some_and(|table| entry.ends_with(table));
        let is_excluded =
            self.exclude_tables.iter().filter(may_name).any(|entry| event.table_names().contains(entry));
        event.operation == event::Operation::Other || is_excluded
    }

    /// The name of a field's column; `None` if the field is excluded.
    pub(crate) fn column_name<'a>(&'a self, field: &'a str) -> Option<&'a str> {
        let is_included = self.exclude.iter().all(|excluded| excluded != field);
        is_included.then(|| self.rename.get(field).map_or(field, String::as_str))
    }
}
