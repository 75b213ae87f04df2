//! Keeps a table equal to the original from which Debezium captures changes.
//!
//! A message is parsed as an [`event`]. Each field is [decoded](decode) and [encoded](encode) for its column, which gives the
//! [`change`] of one row. The [`writer`] applies the changes to the [`target`] in log order, and keeps its [`state`] in the same
//! transaction. A connector resends everything from some point on, so its resends are applied like any other event.

#[cfg(feature = "_database")]
mod change;
#[cfg(feature = "_database")]
mod check;
mod datum;
mod decode;
mod encode;
#[cfg(feature = "_database")]
mod error;
pub(crate) mod event;
#[cfg(feature = "_database")]
mod handler;
#[cfg(feature = "_database")]
mod maintenance;
#[cfg(feature = "_database")]
mod original;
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
    /// The tables whose events are skipped, named as in [`event::Event::table`].
    pub(crate) exclude_tables: Vec<String>,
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
        }
    }

    /// Whether the event is known to concern no row of the copy.
    fn skips(&self, event: &event::Event) -> bool {
        event.operation == event::Operation::Other
            || event.table.as_ref().is_some_and(|table| self.exclude_tables.contains(table))
    }

    /// The name of a field's column; `None` if the field is excluded.
    pub(crate) fn column_name<'a>(&'a self, field: &'a str) -> Option<&'a str> {
        let is_included = self.exclude.iter().all(|excluded| excluded != field);
        is_included.then(|| self.rename.get(field).map_or(field, String::as_str))
    }
}
