//! The members of a JSON object, with each value left as text.

use std::borrow::Cow;
use std::str::FromStr;
use std::{fmt, ptr};

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// The characters that JSON allows between tokens.
pub const WHITESPACE: [char; 4] = [' ', '\t', '\n', '\r'];

/// A JSON object whose members stay text.
#[derive(Debug, Default)]
pub struct Object<'a> {
    /// In their order, borrowed from the text.
    pub members: Vec<(Cow<'a, str>, &'a str)>,
    /// The values that are parsed already, with their text.
    children: Vec<(&'a str, Self)>,
}

impl<'a> Object<'a> {
    /// Finds the members.
    ///
    /// # Errors
    ///
    /// If the text is not an object.
    pub fn parse(json: &'a str) -> Result<Self, serde_json::Error> {
        Parser { json, parents: &[] as &[&str] }.parse()
    }

    /// Also parses the nested objects with these names in the same pass. That changes no result or error.
    pub fn parse_with(json: &'a str, parents: &[impl AsRef<str>]) -> Result<Self, serde_json::Error> {
        // A skipped object may nest deeper than a parsed one, and have names that are not Unicode.
        Parser { json, parents }.parse().or_else(|_| Self::parse(json))
    }

    /// Adds a member. `child` is its parsed value.
    pub(crate) fn push(&mut self, name: Cow<'a, str>, json: &'a str, child: Option<Self>) {
        self.members.push((name, json));
        self.children.extend(child.map(|child| (json, child)));
    }

    /// The value of a member, from its text, if that is parsed already.
    pub(super) fn child(&self, json: &str) -> Option<&Self> {
        self.children.iter().find(|child| ptr::eq(child.0, json)).map(|child| &child.1)
    }

    /// Parses the text of a member, unless that has been done.
    pub fn take(&mut self, json: &'a str) -> Result<Self, serde_json::Error> {
        let index = self.children.iter().position(|child| ptr::eq(child.0, json));
        index.map_or_else(|| Self::parse(json), |index| Ok(self.children.swap_remove(index).1))
    }

    /// A member's JSON text; `None` if it is missing or null.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a str> {
        self.members
            .iter()
            .find(|member| member.0 == name)
            .map(|member| member.1)
            .filter(|json| *json != "null")
    }

    /// A member that is a number.
    #[must_use]
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }

    /// A member as [`text`].
    #[must_use]
    pub fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        text(self.get(name)?)
    }
}

/// The content of a valid JSON string, or a number or boolean as it is written.
pub fn text(json: &str) -> Option<Cow<'_, str>> {
    match json.strip_prefix('"') {
        Some(_) if json.contains('\\') => serde_json::from_str(json).ok().map(Cow::Owned),
        Some(rest) => rest.strip_suffix('"').map(Cow::Borrowed),
        None => (!json.starts_with(['{', '['])).then_some(Cow::Borrowed(json)),
    }
}

/// The JSON text of each item of an array.
pub fn items(json: &str) -> Option<Vec<&str>> {
    Some(serde_json::from_str::<Vec<&RawValue>>(json).ok()?.into_iter().map(RawValue::get).collect())
}

/// Serde borrows a `Cow` only as a field.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

struct Parser<'a, 'p, P> {
    /// The whole text, of which every borrowed name and value is a part.
    json: &'a str,
    parents: &'p [P],
}

impl<'a, P: AsRef<str>> Parser<'a, '_, P> {
    fn parse(&self) -> Result<Object<'a>, serde_json::Error> {
        let mut deserializer = serde_json::Deserializer::from_str(self.json);
        let object = deserializer.deserialize_map(self)?;
        deserializer.end().map(|()| object)
    }

    /// The text that follows a part.
    fn after(&self, part: &str) -> &'a str {
        &self.json[part.as_ptr().addr() - self.json.as_ptr().addr() + part.len()..]
    }

    /// The text from the start of a member's value, if that is an object to parse.
    fn child_at(&self, name: &Name<'a>) -> Option<&'a str> {
        let Cow::Borrowed(name) = name.0 else { return None };
        self.parents.iter().find(|parent| parent.as_ref() == name)?;
        let rest =
            self.after(name).strip_prefix('"')?.trim_ascii_start().strip_prefix(':')?.trim_ascii_start();
        rest.starts_with('{').then_some(rest)
    }
}

impl<'a, P: AsRef<str>> DeserializeSeed<'a> for &Parser<'a, '_, P> {
    type Value = Object<'a>;

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Object<'a>, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'a, P: AsRef<str>> Visitor<'a> for &Parser<'a, '_, P> {
    type Value = Object<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Object<'a>, A::Error> {
        let mut object = Object { members: Vec::with_capacity(16), children: Vec::new() };
        while let Some(name) = map.next_key()? {
            let Some(start) = self.child_at(&name) else {
                object.push(name.0, map.next_value::<&RawValue>()?.get(), None);
                continue;
            };
            // Serde gives a value's members or its text, but not both.
            let child = map.next_value_seed(self)?;
            let closing =
                child.members.last().map_or(&start[1..], |last| self.after(last.1)).trim_ascii_start();
            object.push(name.0, &start[..=start.len() - closing.len()], Some(child));
        }
        Ok(object)
    }
}
