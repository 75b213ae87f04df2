//! Finds fields in JSON text without converting them, so that numbers keep every digit.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt;

use serde_json::value::RawValue;

/// A JSON Pointer (RFC 6901) to a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pointer {
    text: String,
    steps: Vec<String>,
}

impl Pointer {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let path = text.strip_prefix('/').ok_or("a JSON pointer starts with /, as in /order/id")?;
        if path.split('~').skip(1).any(|escaped| !escaped.starts_with(['0', '1'])) {
            return Err("in a JSON pointer, write ~ as ~0 and a / within a name as ~1".to_owned());
        }
        let steps = path.split('/').map(|step| step.replace("~1", "/").replace("~0", "~")).collect();
        Ok(Self { text: text.to_owned(), steps })
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Valid JSON text.
pub(crate) struct Document<'a> {
    root: &'a RawValue,
    /// Most pointers name a top-level field, so these are indexed once.
    fields: OnceCell<Option<Fields<'a>>>,
}

impl<'a> Document<'a> {
    pub(crate) fn parse(text: &'a [u8]) -> Result<Self, serde_json::Error> {
        Ok(Self { root: serde_json::from_slice(text)?, fields: OnceCell::new() })
    }

    pub(crate) fn root(&self) -> &'a str {
        self.root.get()
    }

    /// The JSON text of a field; `None` if it is missing or null.
    pub(crate) fn get(&self, pointer: &Pointer) -> Option<&'a str> {
        let (first, rest) = pointer.steps.split_first()?;
        let top = match self.fields.get_or_init(|| serde_json::from_str(self.root.get()).ok()) {
            Some(fields) => *fields.get(first)?,
            None => child(self.root, first)?,
        };
        let found = rest.iter().try_fold(top, |value, step| child(value, step))?;
        Some(found.get()).filter(|text| *text != "null")
    }

    /// A field as text; see [`scalar`].
    pub(crate) fn text(&self, pointer: &Pointer) -> Result<String, String> {
        let found = self.get(pointer).ok_or_else(|| format!("the field {pointer} is missing or null"))?;
        scalar(found).ok_or_else(|| format!("the field {pointer} is not a string, number or boolean"))
    }
}

fn child<'a>(value: &'a RawValue, step: &str) -> Option<&'a RawValue> {
    if value.get().starts_with('[') {
        return serde_json::from_str::<Vec<_>>(value.get()).ok()?.get(step.parse::<usize>().ok()?).copied();
    }
    serde_json::from_str::<Fields<'a>>(value.get()).ok()?.remove(step)
}

/// The content of a JSON string, or a number or boolean as it is written.
pub(crate) fn scalar(json: &str) -> Option<String> {
    match json.as_bytes().first()? {
        b'"' => serde_json::from_str(json).ok(),
        b'[' | b'{' => None,
        _ => Some(json.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_as_it_is_written() {
        let text = br#" {"a": {"b/c": [1.10, 18446744073709551617], "~": "x\u00e9"}, "n": null, "0": 7} "#;
        let document = Document::parse(text).unwrap();
        let get = |pointer| document.get(&Pointer::parse(pointer).unwrap());
        assert_eq!(
            ["/a/b~1c/0", "/a/b~1c/1", "/0"].map(get),
            ["1.10", "18446744073709551617", "7"].map(Some)
        );
        assert_eq!(get("/a/~0").and_then(scalar).as_deref(), Some("xé"));
        assert_eq!(["/n", "/a/b~1c/2", "/0/0", "/b"].map(get), [None; 4]);
        assert_eq!(Document::parse(b"[[5]]").unwrap().get(&Pointer::parse("/0/0").unwrap()), Some("5"));
    }

    #[test]
    fn a_malformed_pointer_is_refused() {
        assert!(["", "a", "$.a", "/a~", "/a~2"].iter().all(|text| Pointer::parse(text).is_err()));
    }
}
