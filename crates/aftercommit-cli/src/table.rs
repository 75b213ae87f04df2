//! Formats text tables and their cells.

use std::fmt::Display;

use aftercommit::core::driver::dead_letter::{MAX_ERROR, readable};
pub(crate) use aftercommit_diagnostics::command::MAX_CELL;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::output;

/// Prints an [`aligned`] table to stdout.
pub(crate) fn print_table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    aligned(head, rows).iter().for_each(output::out);
}

/// Returns the header and the rows as aligned lines.
pub(crate) fn aligned<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Vec<String> {
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
    let widths: [usize; N] = std::array::from_fn(width);
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Formats a number with its noun, such as `1 row` or `2 rows`.
pub(crate) fn counted<N: Copy + Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    format!("{count} {noun}{}", if count == N::from(1) { "" } else { "s" })
}

pub(crate) fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

pub(crate) fn at(time: Option<OffsetDateTime>) -> Option<String> {
    time.and_then(|time| time.format(&Rfc3339).ok())
}

/// Formats a time without fractional seconds.
pub(crate) fn to_the_second(time: Option<OffsetDateTime>) -> Option<String> {
    at(time.and_then(|time| time.replace_nanosecond(0).ok()))
}

/// Stored text, without control characters that a terminal would obey.
pub(crate) fn printable(text: &str) -> String {
    readable(text, MAX_ERROR)
}
