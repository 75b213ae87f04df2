//! Finds fields in JSON text without converting them, so that numbers keep every digit.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt;

use serde_json::value::RawValue;

/// A JSON Pointer (RFC 6901) to a field. It also leads into a string that contains JSON.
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

    pub(crate) fn steps(&self) -> &[String] {
        &self.steps
    }

    /// Keeps the first `depth` steps, and appends a name that needs no escape.
    pub(crate) fn branch(&self, depth: usize, name: &str) -> Self {
        let text = Vec::from_iter(self.text.split('/').take(depth + 1).chain([name])).join("/");
        Self { text, steps: self.steps.iter().take(depth).cloned().chain([name.to_owned()]).collect() }
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// The JSON text of a field, or `None` if it is missing or null. The error is that of a string of invalid JSON.
type Lookup<'a> = Result<Option<Cow<'a, str>>, serde_json::Error>;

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
    pub(crate) fn get(&self, pointer: &Pointer) -> Result<Option<Cow<'a, str>>, String> {
        let fields = self.fields.get_or_init(|| serde_json::from_str(self.root.get()).ok());
        let found = match (fields, pointer.steps.split_first()) {
            (Some(fields), Some((first, rest))) => fields.get(first).map_or(Ok(None), |top| find(top, rest)),
            _ => find(self.root, &pointer.steps),
        };
        found.map_err(|error| format!("{pointer} leads into a string that is not valid JSON: {error}"))
    }

    /// A field as text; see [`scalar`].
    pub(crate) fn text(&self, pointer: &Pointer) -> Result<String, String> {
        let found = self.get(pointer)?.ok_or_else(|| format!("the field {pointer} is missing or null"))?;
        scalar(&found).ok_or_else(|| format!("the field {pointer} is not a string, number or boolean"))
    }
}

fn find<'a>(value: &'a RawValue, steps: &[String]) -> Lookup<'a> {
    let text = value.get();
    let Some((step, rest)) = steps.split_first() else {
        return Ok((text != "null").then_some(Cow::Borrowed(text)));
    };
    let child = match text.as_bytes().first() {
        Some(b'{') => serde_json::from_str::<Fields<'a>>(text)?.remove(step),
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            step.parse().ok().and_then(|index: usize| items.get(index).copied())
        }
        Some(b'"') => return find_in_string(&serde_json::from_str::<String>(text)?, steps),
        _ => None,
    };
    child.map_or(Ok(None), |child| find(child, rest))
}

/// A producer may have serialised it twice. Further levels are an error, which bounds the recursion by the pointer's length.
fn find_in_string(content: &str, steps: &[String]) -> Lookup<'static> {
    let is_quoted = |text: &str| text.trim_start().starts_with('"');
    let content =
        if is_quoted(content) { Cow::Owned(serde_json::from_str(content)?) } else { Cow::Borrowed(content) };
    if is_quoted(&content) {
        return serde_json::from_str::<Fields<'_>>(&content).map(|_| None);
    }
    if !content.trim_start().starts_with(['{', '[']) {
        return Ok(None);
    }
    Ok(find(serde_json::from_str(&content)?, steps)?.map(|found| Cow::Owned(found.into_owned())))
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

    fn get(text: &str, pointer: &str) -> Result<Option<String>, String> {
        let found = Document::parse(text.as_bytes()).unwrap().get(&Pointer::parse(pointer).unwrap());
        found.map(|found| found.map(Cow::into_owned))
    }

    #[test]
    fn field_is_returned_verbatim() {
        let text = r#" {"a": {"b/c": [1.10, 18446744073709551617], "~": "x\u00e9"}, "n": null, "0": 7} "#;
        let found = |pointer| get(text, pointer).unwrap();
        assert_eq!(
            ["/a/b~1c/0", "/a/b~1c/1", "/0"].map(found),
            ["1.10", "18446744073709551617", "7"].map(|json| Some(json.to_owned()))
        );
        assert_eq!(scalar(&found("/a/~0").unwrap()).as_deref(), Some("xé"));
        assert_eq!(["/n", "/a/b~1c/2", "/0/0", "/b", "/a/~0/x"].map(found), [const { None }; 5]);
        assert_eq!(get("[[5]]", "/0/0").unwrap().as_deref(), Some("5"));
    }

    #[test]
    fn pointer_descends_into_a_json_encoded_string() {
        let quoted = |text: &str| serde_json::to_string(text).unwrap();
        let inner = quoted(r#"{"price": 1.10, "note": null}"#);
        for (text, prefix) in
            [(inner.clone(), ""), (quoted(&inner), ""), (format!(r#"{{"m": {inner}}}"#), "/m")]
        {
            assert_eq!(get(&text, &format!("{prefix}/price")).unwrap().as_deref(), Some("1.10"));
            assert_eq!(get(&text, &format!("{prefix}/note")), Ok(None));
        }
        assert!(get(&quoted(&quoted(&inner)), "/price").is_err());
        let error = get(r#"{"m": "{\"price\": 1"}"#, "/m/price").unwrap_err();
        assert!(error.starts_with("/m/price leads into a string that is not valid JSON"), "{error}");
    }

    #[test]
    fn malformed_pointer_is_refused() {
        assert!(["", "a", "$.a", "/a~", "/a~2"].iter().all(|text| Pointer::parse(text).is_err()));
    }
}
