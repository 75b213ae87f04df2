//! The members of a JSON object, with each value left as text.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use serde::Deserialize;
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Members in their order, borrowed from the text.
#[derive(Default)]
pub(in crate::mirror) struct Object<'a>(pub(in crate::mirror) Vec<(Cow<'a, str>, &'a str)>);

impl<'a> Object<'a> {
    pub(in crate::mirror) fn parse(json: &'a str) -> Result<Self, serde_json::Error> {
        let mut deserializer = serde_json::Deserializer::from_str(json);
        let object = deserializer.deserialize_map(Self(Vec::with_capacity(16)))?;
        deserializer.end().map(|()| object)
    }

    /// A member's JSON text; `None` if it is missing or null.
    pub(in crate::mirror) fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find(|member| member.0 == name).map(|member| member.1).filter(|json| *json != "null")
    }

    pub(in crate::mirror) fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }

    pub(in crate::mirror) fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        text(self.get(name)?)
    }
}

/// Like [`crate::json::scalar`], without a copy where there is no escape.
pub(in crate::mirror) fn text(json: &str) -> Option<Cow<'_, str>> {
    match json.strip_prefix('"') {
        Some(_) if json.contains('\\') => crate::json::scalar(json).map(Cow::Owned),
        Some(rest) => rest.strip_suffix('"').map(Cow::Borrowed),
        None => (!json.starts_with(['{', '['])).then_some(Cow::Borrowed(json)),
    }
}

/// The JSON text of each item of an array.
pub(in crate::mirror) fn items(json: &str) -> Option<Vec<&str>> {
    Some(serde_json::from_str::<Vec<&RawValue>>(json).ok()?.into_iter().map(RawValue::get).collect())
}

/// Serde borrows a `Cow` only as a field.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Visitor<'a> for Object<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((Name(name), value)) = map.next_entry::<_, &RawValue>()? {
            self.0.push((name, value.get()));
        }
        Ok(self)
    }
}
