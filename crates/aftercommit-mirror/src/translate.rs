//! Matches an event's fields with the table's columns.

use std::collections::BTreeMap;

use aftercommit::core::driver::dead_letter::readable;
use aftercommit_diagnostics::command::MAX_CELL;
use aftercommit_mapping::{MAX_QUOTED, Value};
use smol_str::SmolStr;

use super::Mirror;
use super::change::{Cell, Change, Key, Row};
use super::decode::{column_type, decode};
use super::encode::encode;
use super::error::MirrorError;
use super::event::{Event, Field, Operation, ROUTING_FIELD};
use super::state::{KEY_CHANGE, digest};
use super::table::{Column, Table};

/// How to keep Kafka Connect from writing a column's default in place of NULL.
pub(super) const KEEP_NULL: &str = "have the connector set value.converter.replace.null.with.default=false (for Confluent's Avro \
    converter, value.converter.ignore.default.for.nullables=true) and, if it flattens rows, \
    transforms.NAME.replace.null.with.default=false; then set connector_keeps_null = true in the config file";

/// What an event does to the table.
pub(super) enum Action {
    Truncate,
    Write {
        changes: Vec<Change>,
        /// The record of the key change to which they belong.
        key_change: Option<String>,
    },
}

impl Action {
    pub(super) const NONE: Self = Self::Write { changes: Vec::new(), key_change: None };

    pub(super) fn writes_row(&self) -> bool {
        matches!(self, Self::Write { changes, .. } if changes.iter().any(|change| change.row.is_some()))
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Self::Write { changes, .. } = self else { return vec!["truncate".to_owned()] };
        let mut lines = Vec::new();
        for Change { key, deletes, row } in changes {
            lines.push(format!(
                "{} ({})",
                if *deletes { "delete" } else { "write" },
                readable(&key.join(", "), MAX_CELL)
            ));
            lines.extend(row.iter().flat_map(|row| &row.cells).map(|(column, cell)| match cell {
                Cell::Value(value) => {
                    format!("{column} = {}", readable(&Value::Text(value.clone()).to_string(), MAX_CELL))
                }
                Cell::Unchanged => format!("{column} is unchanged"),
            }));
        }
        lines
    }
}

#[derive(Clone, Copy)]
pub(super) struct Translator<'a> {
    pub(super) mirror: &'a Mirror,
    pub(super) table: &'a Table,
}

impl<'a> Translator<'a> {
    pub(super) fn action(self, event: &Event) -> Result<Action, MirrorError> {
        let message_key = event.key.as_deref().unwrap_or_default();
        let (changes, old, new) = match event.operation {
            Operation::Other => return Ok(Action::NONE),
            _ if self.mirror.skips(event) => return Ok(Action::NONE),
            Operation::Truncate => return Ok(Action::Truncate),
            Operation::Delete | Operation::Tombstone => {
                self.check_key(message_key)?;
                let key = self.deleted_key(event)?;
                (vec![Change::delete(key.clone())], Some(key), self.key(&event.other_key).ok().flatten())
            }
            Operation::Upsert => {
                let (key, row) = self.row(&event.after, message_key)?;
                // Debezium splits a key change in two, unless the original has no primary key and so the message no key.
                let before = self.key(&event.before)?.filter(|before| *before != key);
                let mut changes = Vec::from_iter(before.clone().map(Change::delete));
                changes.push(Change { key: key.clone(), deletes: false, row: Some(row) });
                (changes, before.or_else(|| self.key(&event.other_key).ok().flatten()), Some(key))
            }
        };
        let key_change = old.zip(new).map(|(old, new)| {
            let position = event.log_position.map(|(file, offset)| format!("{file}:{offset}"));
            format!("{KEY_CHANGE}{}", digest(old.iter().chain(&new).chain(&position).map(String::as_bytes)))
        });
        Ok(Action::Write { changes, key_change })
    }

    fn column(self, field: &Field) -> Option<&'a Column> {
        self.table.column(self.mirror.column_name(&field.name)?)
    }

    fn cell(self, field: &Field, column: &Column) -> Result<Cell, MirrorError> {
        let database = self.table.database;
        let cell = decode(field, column, database, self.mirror).and_then(|datum| {
            datum.map_or(Ok(Cell::Unchanged), |datum| encode(datum, column, database).map(Cell::Value))
        });
        cell.map_err(|cause| {
            let name = if field.name.is_empty() { &column.name } else { field.name.as_str() };
            MirrorError::Mismatch(format!(
                "the field {name} does not fit {}.{} ({}): {cause}",
                self.table.quoted, column.quoted, column.data_type
            ))
        })
    }

    fn row(self, fields: &[Field], message_key: &[Field]) -> Result<(Key, Row), MirrorError> {
        let (mut cells, mut unknown) = (BTreeMap::new(), Vec::new());
        for field in fields {
            let Some(name) = self.mirror.column_name(&field.name) else { continue };
            match self.table.column(name) {
                None => unknown.push((name, field)),
                Some(column) if column.is_generated => {}
                Some(column) => {
                    self.check_not_replaced_null(field, column)?;
                    if cells.insert(SmolStr::new(&column.name), self.cell(field, column)?).is_some() {
                        return Err(MirrorError::Mismatch(format!(
                            "two fields belong to {}.{}; in the config file, rename or exclude one of them",
                            self.table.quoted, column.quoted
                        )));
                    }
                }
            }
        }
        // A message with none of the columns is about something else.
        if !cells.is_empty() {
            self.require_columns(&unknown, &cells)?;
            self.check_key(message_key)?;
        }
        let key = match self.key(fields)? {
            None if !cells.is_empty() => self.key(message_key)?,
            key => key,
        };
        let key = key.ok_or_else(|| self.no_key("it may not be a change of this table"))?;
        let values = key.iter().map(|value| Cell::Value(Some(value.clone())));
        cells.extend(self.table.key().map(|column| SmolStr::new(&column.name)).zip(values));
        Ok((key, Row { cells, key_change: None }))
    }

    /// No event shows whether a column's default stands for NULL, so the config file has to rule that out.
    fn check_not_replaced_null(self, field: &Field, column: &Column) -> Result<(), MirrorError> {
        if self.mirror.connector_keeps_null {
            return Ok(());
        }
        let may_be_null = match field.schema {
            Some(_) => field.may_be_replaced_null(),
            // Only a schema has the value that would replace NULL, which for `now()` is in 1970.
            None => column.is_nullable && column.has_default && !column.is_key && field.json != "null",
        };
        if !may_be_null {
            return Ok(());
        }
        Err(MirrorError::Mismatch(format!(
            "the field {} may have its column's default in place of NULL; {KEEP_NULL}; if the connector has replaced NULL so far, \
             repair the copy with `aftercommit mirror verify`",
            readable(&field.name, MAX_QUOTED)
        )))
    }

    fn require_columns(
        self,
        unknown: &[(&str, &Field)],
        cells: &BTreeMap<SmolStr, Cell>,
    ) -> Result<(), MirrorError> {
        let Some((first, _)) = unknown.first() else { return Ok(()) };
        let Table { quoted: table, database, columns, .. } = self.table;
        let quoted = |name: &str| database.quote(name);
        let add = |(name, field): &(&str, &Field)| {
            format!("ALTER TABLE {table} ADD COLUMN {} {};", quoted(name), column_type(field, *database))
        };
        // Adding a column that the original has renamed would leave its earlier values behind.
        let unused =
            Vec::from_iter(columns.iter().filter(|it| !it.is_generated && !cells.contains_key(&*it.name)));
        let rename = unused.first().map(|column| {
            let old = if unused.len() == 1 { &column.quoted } else { "…" };
            format!(
                " or, if the original renamed a column: ALTER TABLE {table} RENAME COLUMN {old} TO {};",
                quoted(first)
            )
        });
        Err(MirrorError::Mismatch(format!(
            "{table} has no column for {}; the mirror resumes after: {}{} give it the original's type and default, or set \
             `exclude` or `rename` in the config file",
            Vec::from_iter(unknown.iter().map(|(_, field)| readable(&field.name, MAX_QUOTED))).join(", "),
            Vec::from_iter(unknown.iter().map(add)).join(" "),
            rename.unwrap_or_default()
        )))
    }

    /// With another primary key than the original's, rows would be merged or left behind.
    fn check_key(self, message_key: &[Field]) -> Result<(), MirrorError> {
        let fields =
            || message_key.iter().filter(|field| !["", ROUTING_FIELD].contains(&field.name.as_str()));
        let is_key = |field| self.column(field).is_some_and(|column| column.is_key);
        if [0, self.table.key().count()].contains(&fields().count()) && fields().all(is_key) {
            return Ok(());
        }
        Err(MirrorError::Mismatch(format!(
            "the event's key is ({}), but the primary key of {} is ({}); give the table the original's primary key, or set \
             `rename` in the config file",
            Vec::from_iter(fields().map(|field| readable(&field.name, MAX_QUOTED))).join(", "),
            self.table.quoted,
            self.key_columns()
        )))
    }

    /// `None` if the fields lack a part of it.
    fn key(self, fields: &[Field]) -> Result<Option<Key>, MirrorError> {
        let part = |column: &Column| {
            let is_part = |field: &&Field| match self.column(field) {
                Some(own) => own.name == column.name,
                None => field.name.is_empty() && self.table.key().count() == 1,
            };
            Ok(match fields.iter().find(is_part).map(|field| self.cell(field, column)).transpose()? {
                Some(Cell::Value(value)) => value,
                _ => None,
            })
        };
        self.table.key().map(part).collect()
    }

    /// The old row comes first, because it has a schema even if the key has none.
    fn deleted_key(self, event: &Event) -> Result<Key, MirrorError> {
        if let Some(key) = self.key(&event.before)? {
            return Ok(key);
        }
        let fields = event.key.as_ref().map_err(|cause| self.no_key(cause))?;
        self.key(fields)?.ok_or_else(|| self.no_key("a delete needs it in the message's key or in `before`"))
    }

    fn no_key(self, cause: &str) -> MirrorError {
        let (table, columns) = (&self.table.quoted, self.key_columns());
        MirrorError::Invalid(format!("the message lacks the primary key of {table} ({columns}); {cause}"))
    }

    fn key_columns(self) -> String {
        Vec::from_iter(self.table.key().map(|column| column.name.as_str())).join(", ")
    }
}
