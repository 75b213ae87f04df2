//! The payload of a content header frame of class basic.

use std::ops::Range;

use super::cursor::{Cursor, sanitise_text};
use super::table::sanitise_headers;
use crate::message::own;

const BASIC: u16 = 60;

/// The values captured from a content header.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// `message_id`, if it is not UTF-8.
    pub(super) raw_id: Option<Vec<u8>>,
    /// The value of the nonce header.
    pub(super) nonce: Option<Vec<u8>>,
    /// The position of the header table in the payload, including its length prefix.
    pub(super) table: Option<Range<usize>>,
}

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Id,
    Table,
    Fixed(usize),
}

/// The properties in the order of their flags, from bit 15 down.
const PROPERTIES: [Kind; 14] = [
    Kind::Text,     // content_type
    Kind::Text,     // content_encoding
    Kind::Table,    // headers
    Kind::Fixed(1), // delivery_mode
    Kind::Fixed(1), // priority
    Kind::Text,     // correlation_id
    Kind::Text,     // reply_to
    Kind::Text,     // expiration
    Kind::Id,       // message_id
    Kind::Fixed(8), // timestamp
    Kind::Text,     // type
    Kind::Text,     // user_id
    Kind::Text,     // app_id
    Kind::Text,     // cluster_id
];

/// Sanitises a content header. Returns `None` if it is malformed.
pub(super) fn sanitise(payload: &mut [u8]) -> Option<Content> {
    let mut content = Content::default();
    let mut cursor = Cursor::new(payload);
    if cursor.u16()? != BASIC {
        return None;
    }
    cursor.take(2 + 8)?;
    let flags = cursor.u16()?;
    for (bit, kind) in PROPERTIES.into_iter().enumerate() {
        if flags & (0x8000 >> bit) == 0 {
            continue;
        }
        match kind {
            Kind::Fixed(len) => cursor.take(len).map(|_| ())?,
            Kind::Text => {
                sanitise_text(cursor.short()?);
            }
            Kind::Table => {
                let start = cursor.position();
                sanitise_headers(cursor.long()?, own::NONCE, &mut content.nonce)?;
                content.table = Some(start..cursor.position());
            }
            Kind::Id => content.raw_id = sanitise_id(cursor.short()?),
        }
    }
    Some(content)
}

fn sanitise_id(id: &mut [u8]) -> Option<Vec<u8>> {
    let raw = std::str::from_utf8(id).is_err().then(|| id.to_vec());
    sanitise_text(id);
    raw
}
