//! Compares the values of two columns, which may have different types in different kinds of database.

use aftercommit_diagnostics::DatabaseKind::{self, Postgres, Sqlite};

use super::{COPY, ORIGINAL};
use crate::datum::Datum;
use crate::decode::printed;
use crate::encode::{TEXT, encode};
use crate::table::{Column, Kind};

/// A column of the original, and that of the copy.
pub(super) struct Compared {
    columns: [Column; 2],
    databases: [DatabaseKind; 2],
    /// What the values of both mean.
    kind: Kind,
}

impl Compared {
    pub(super) fn new(columns: [Column; 2], databases: [DatabaseKind; 2]) -> Self {
        let kind = match (columns[ORIGINAL].kind, columns[COPY].kind) {
            // The copy's type normalises the text.
            (Kind::Text | Kind::Other, copy) if !columns[ORIGINAL].is_array => copy,
            (Kind::Double, Kind::Float) => Kind::Float,
            (original, _) => original,
        };
        Self { columns, databases, kind }
    }

    pub(super) fn name(&self) -> &str {
        &self.columns[ORIGINAL].name
    }

    pub(super) fn is_equal(&self, original: Option<&str>, copy: Option<&str>) -> bool {
        original == copy || self.value(ORIGINAL, original) == self.value(COPY, copy)
    }

    /// A part of a key, as the other table has it. `None` if its column cannot hold the value.
    pub(super) fn translate(&self, side: usize, text: &str) -> Option<String> {
        let [original, copy] = &self.columns;
        if self.databases[ORIGINAL] == self.databases[COPY] && original.data_type == copy.data_type {
            return Some(text.to_owned());
        }
        encode(self.value(side, Some(text)), &self.columns[1 - side], self.databases[1 - side]).ok()?
    }

    pub(super) fn value(&self, side: usize, text: Option<&str>) -> Datum {
        let Some(mut text) = text else { return Datum::Null };
        let column = &self.columns[side];
        if self.databases[side] == Sqlite && column.kind != Kind::Text {
            text = text.strip_prefix(TEXT).unwrap_or(text);
        }
        let element = |text: &str| self.element(column, text);
        let value = match (self.columns[ORIGINAL].is_array, column.is_array) {
            (false, _) => Some(element(text)),
            (true, true) => printed::postgres_array(text, &element),
            (true, false) => printed::json_array(text, &element, 0),
        };
        value.unwrap_or_else(|| Datum::Text(text.to_owned()))
    }

    fn element(&self, column: &Column, text: &str) -> Datum {
        let original = &self.columns[ORIGINAL];
        let value = match (self.kind, column.kind) {
            (Kind::Bits { .. }, Kind::Integer | Kind::Decimal { .. }) => text
                .parse::<u128>()
                .ok()
                .and_then(|number| printed::scalar(&format!("{number:b}"), self.kind)),
            (Kind::Bytes, Kind::Text | Kind::Other) if original.kind != Kind::Bytes => {
                Some(Datum::Bytes(text.into()))
            }
            _ => printed::scalar(text, self.kind),
        };
        value.unwrap_or_else(|| Datum::Text(self.normalised(text)))
    }

    fn normalised(&self, text: &str) -> String {
        let original = &self.columns[ORIGINAL];
        let has_type = |name| self.columns.iter().any(|column| column.family == name);
        if self.columns.iter().any(Column::is_padded) {
            // PostgreSQL's connector sends the padding, so a copy's key may have it.
            let is_sent_padded = original.is_padded() && self.databases[ORIGINAL] == Postgres;
            let width = original.size().filter(|_| is_sent_padded).unwrap_or(0_usize);
            let trimmed = text.trim_end_matches(' ');
            trimmed.to_owned() + &" ".repeat(width.saturating_sub(trimmed.chars().count()))
        } else if has_type("uuid") {
            text.to_ascii_lowercase()
        } else if has_type("inet") {
            // A cast to text adds the netmask of a single address.
            text.strip_suffix(if text.contains(':') { "/128" } else { "/32" }).unwrap_or(text).to_owned()
        } else {
            text.to_owned()
        }
    }
}
