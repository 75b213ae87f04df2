//! Keeps a table equal to the original from which Debezium captures changes.
//!
//! A message is parsed as an `event`. Each field is decoded and encoded for its column, which gives the `change` of one row.
//! The `writer` applies the changes to the `target` in log order, and keeps its `state` in the same transaction. A connector
//! resends everything from some point on, so its resends are applied like any other event.
//!
//! Events do not show every cause of a difference. So two commands read the original: one inspects its definition, and the other
//! compares its rows with the copy's.
//!
//! This crate is part of the `aftercommit` program, and is exempt from semver.
#![cfg_attr(not(feature = "_database"), allow(unused, reason = "without a database, events are only parsed"))]

#[cfg(feature = "_database")]
mod change;
#[cfg(feature = "_database")]
mod check;
#[cfg(feature = "_database")]
mod database;
mod datum;
mod decode;
#[cfg(feature = "_database")]
mod dry_run;
mod encode;
#[cfg(feature = "_database")]
mod error;
mod event;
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
mod schema;
#[cfg(test)]
#[cfg(feature = "_database")]
mod simulation;
#[cfg(feature = "_database")]
mod state;
#[cfg(feature = "_database")]
mod statements;
mod table;
#[cfg(feature = "_database")]
mod target;
#[cfg(test)]
mod test_store;
#[cfg(feature = "_database")]
mod translate;
#[cfg(feature = "_database")]
mod verify;
#[cfg(feature = "_database")]
mod writer;

use std::collections::BTreeMap;

pub use self::event::{Event, Parser};
use self::schema::Type;
pub use self::schema::parse_type;
#[cfg(feature = "_database")]
pub use self::{
    database::{Background, Database, MirrorDatabase},
    dry_run::Step,
    inspect::{Connector, Findings, inspect, setup},
    pair::{Databases, Original, Pair},
    verify::{Outcome, verify},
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
pub struct Mirror {
    /// The copy's name.
    pub table: String,
    /// The fields that are not copied.
    pub exclude: Vec<String>,
    /// Column names by field.
    pub rename: BTreeMap<String, String>,
    /// By field, for events without a schema.
    pub types: BTreeMap<String, Type>,
    /// What the connector sends in place of an unchanged large value.
    pub placeholder: String,
    /// Whether events may come from several tables, such as shards.
    pub merges: bool,
    /// The tables whose events are skipped, each by a name such as `public.t` or `shop.public.t`.
    pub exclude_tables: Vec<String>,
    /// Whether the copy's primary key identifies the original's rows, although their messages have no key.
    pub allows_keyless: bool,
    /// Whether the connector is known to publish NULL as null, and not as its column's default.
    pub connector_keeps_null: bool,
}

impl Mirror {
    /// A mirror to this table, with the default settings.
    #[must_use]
    pub fn new(table: String) -> Self {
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
            connector_keeps_null: false,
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
    #[must_use]
    pub fn column_name<'a>(&'a self, field: &'a str) -> Option<&'a str> {
        let is_included = self.exclude.iter().all(|excluded| excluded != field);
        is_included.then(|| self.rename.get(field).map_or(field, String::as_str))
    }
}
