use lapin::types::FieldTable;
use lapin::types::parsing::parse_field_table;

use super::cursor::{Cursor, sanitise_text};

/// The maximum nesting of tables and arrays, including the header table. RabbitMQ has no limit.
pub(super) const MAX_DEPTH: usize = 64;

/// The header table at the start of `bytes` and its length, for a table that has not passed the filter.
pub(crate) fn parse_headers(bytes: &[u8]) -> Option<(FieldTable, usize)> {
    let length = usize::try_from(u32::from_be_bytes(*bytes.first_chunk()?)).ok()?.checked_add(4)?;
    let mut table = bytes.get(..length)?.to_vec();
    sanitise_headers(&mut table[4..], "", &mut None)?;
    let (_, parsed) = parse_field_table(table.as_slice()).ok()?;
    Some((parsed, length))
}

/// Sanitises a header table and stores the long string named `wanted` in `found`. Returns `None` if the table is
/// malformed, in which case it may be partly sanitised.
pub(super) fn sanitise_headers(bytes: &mut [u8], wanted: &str, found: &mut Option<Vec<u8>>) -> Option<()> {
    let mut cursor = Cursor::new(bytes);
    while !cursor.is_at_end() {
        let name = cursor.short()?;
        sanitise_text(name);
        let is_wanted = name == wanted.as_bytes();
        let start = cursor.position();
        sanitise_value(&mut cursor, 1)?;
        if is_wanted && let [b'S', _, _, _, _, content @ ..] = cursor.since(start) {
            *found = Some(content.to_vec());
        }
    }
    Some(())
}

fn sanitise_table(bytes: &mut [u8], depth: usize) -> Option<()> {
    let mut cursor = Cursor::new(bytes);
    while !cursor.is_at_end() {
        sanitise_text(cursor.short()?);
        sanitise_value(&mut cursor, depth)?;
    }
    Some(())
}

fn sanitise_array(bytes: &mut [u8], depth: usize) -> Option<()> {
    let mut cursor = Cursor::new(bytes);
    while !cursor.is_at_end() {
        sanitise_value(&mut cursor, depth)?;
    }
    Some(())
}

/// Sanitises one value that is nested `depth` levels deep.
fn sanitise_value(cursor: &mut Cursor<'_>, depth: usize) -> Option<()> {
    let kind = cursor.u8()?;
    let fixed = match kind {
        b't' | b'b' | b'B' => 1,
        b's' | b'U' | b'u' => 2,
        b'I' | b'i' | b'f' => 4,
        b'D' => 5,
        b'L' | b'l' | b'd' | b'T' => 8,
        b'V' => 0,
        b'S' | b'x' => return cursor.long().map(|_| ()),
        b'F' | b'A' => return sanitise_nested(cursor, kind, depth),
        _ => return None,
    };
    cursor.take(fixed).map(|_| ())
}

/// Turns a malformed or too deeply nested value into a byte array, which has the same encoding: a length and bytes.
fn sanitise_nested(cursor: &mut Cursor<'_>, kind: u8, depth: usize) -> Option<()> {
    let start = cursor.position() - 1;
    let bytes = cursor.long()?;
    let readable = match kind {
        _ if depth >= MAX_DEPTH => None,
        b'F' => sanitise_table(bytes, depth + 1),
        _ => sanitise_array(bytes, depth + 1),
    };
    if readable.is_none() {
        cursor.set(start, b'x');
    }
    Some(())
}
