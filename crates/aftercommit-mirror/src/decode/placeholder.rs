//! The forms that `unavailable.value.placeholder` takes in each type of column.

use std::borrow::Cow;

use aftercommit_mapping::json::object::{Object, items, text};
use md5::{Digest as _, Md5};

use super::base64;
use crate::datum::Datum;

pub(super) struct Placeholder<'a> {
    bytes: Cow<'a, [u8]>,
    text: Cow<'a, str>,
}

impl<'a> Placeholder<'a> {
    pub(super) fn new(setting: &'a str) -> Self {
        match setting.strip_prefix("hex:").and_then(|digits| hex::decode(digits).ok()) {
            Some(bytes) => {
                Self { text: String::from_utf8_lossy(&bytes).into_owned().into(), bytes: bytes.into() }
            }
            None => Self { bytes: setting.as_bytes().into(), text: setting.into() },
        }
    }

    /// The forms that need no decoding, which would fail for most types.
    pub(super) fn is_written_as(&self, json: &str) -> bool {
        // The longest form is an hstore in a string, with every character escaped twice.
        if json.len() > 16 * self.text.len() + 64 {
            return false;
        }
        match json.as_bytes().first() {
            Some(b'"') => text(json).is_some_and(|text| text == self.text || self.is_hstore(&text)),
            Some(b'[') => items(json).is_some_and(|items| self.is_array(&items)),
            _ => self.is_hstore(json),
        }
    }

    fn is_hstore(&self, json: &str) -> bool {
        let is_match =
            |it: Object<'_>| it.members.len() == 1 && it.text(&self.text).is_some_and(|it| it == self.text);
        json.starts_with('{') && Object::parse(json).is_ok_and(is_match)
    }

    fn is_array(&self, items: &[&str]) -> bool {
        let uuid = || uuid::Builder::from_md5_bytes(Md5::digest(&self.bytes).into()).into_uuid();
        match items {
            [] => false,
            [only] if only.starts_with('"') => {
                self.is_written_as(only)
                    || uuid::Uuid::try_parse(only.trim_matches('"')).is_ok_and(|it| it == uuid())
            }
            // Java's bytes are signed.
            _ => items
                .iter()
                .map(|item| item.parse().ok())
                .eq(self.bytes.iter().map(|it| Some(it.cast_signed()))),
        }
    }

    /// The forms of a binary column, whose copy may be text.
    pub(super) fn is_bytes_of(&self, datum: &Datum) -> bool {
        match datum {
            Datum::Bytes(bytes) => *bytes == *self.bytes,
            Datum::Text(text) => {
                let has_length = text.len() == self.bytes.len().div_ceil(3) * 4;
                *text == self.text || (has_length && base64(text).is_some_and(|bytes| bytes == *self.bytes))
            }
            Datum::Array(items) => matches!(&items[..], [only] if self.is_bytes_of(only)),
            _ => false,
        }
    }
}
