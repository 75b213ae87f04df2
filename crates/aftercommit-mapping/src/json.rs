//! Finds fields in JSON text without converting them, so that numbers keep every digit.

pub mod object;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde_json::value::RawValue;

use self::object::{Object, WHITESPACE};

/// A JSON Pointer (RFC 6901) to a field. It also leads into a string that contains JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pointer {
    text: String,
    steps: Vec<String>,
}

impl Pointer {
    /// Parses a pointer.
    ///
    /// # Errors
    ///
    /// If it has no leading `/`, or an invalid escape.
    pub fn parse(text: &str) -> Result<Self, String> {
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

/// The JSON text of a field, or `None` if it is missing or null. The error is that of a string of invalid JSON.
type Lookup<'a> = Result<Option<Cow<'a, str>>, serde_json::Error>;

/// Returns valid JSON text without the whitespace around it.
pub fn validate(text: &[u8]) -> Result<&str, serde_json::Error> {
    serde_json::from_slice(text).map(RawValue::get)
}

/// Valid JSON text.
#[derive(Debug)]
pub struct Document<'a> {
    root: &'a str,
    object: Option<Object<'a>>,
}

impl<'a> Document<'a> {
    /// Validates the text.
    ///
    /// # Errors
    ///
    /// If it is not JSON.
    pub fn parse(text: &'a [u8]) -> Result<Self, serde_json::Error> {
        Self::parse_by(text, Object::parse)
    }

    /// `object` parses a text that is an object.
    pub(crate) fn parse_by(
        text: &'a [u8],
        object: impl FnOnce(&'a str) -> Result<Object<'a>, serde_json::Error>,
    ) -> Result<Self, serde_json::Error> {
        let root = str::from_utf8(text).unwrap_or_default().trim_matches(WHITESPACE);
        Ok(match root.starts_with('{').then(|| object(root).ok()).flatten() {
            None => Self { root: validate(text)?, object: None },
            object => Self { root, object },
        })
    }

    pub(crate) const fn root(&self) -> &'a str {
        self.root
    }

    /// The JSON text of a field; `None` if it is missing or null.
    pub fn get(&self, pointer: &Pointer) -> Result<Option<Cow<'a, str>>, String> {
        let found = find(self.root, self.object.as_ref(), &pointer.steps);
        found.map_err(|error| format!("{pointer} leads into a string that is not valid JSON: {error}"))
    }

    /// A field as text; see [`scalar`].
    pub fn text(&self, pointer: &Pointer) -> Result<String, String> {
        let found = self.get(pointer)?.ok_or_else(|| format!("the field {pointer} is missing or null"))?;
        scalar(&found).ok_or_else(|| format!("the field {pointer} is not a string, number or boolean"))
    }
}

/// `parsed` is the text's object, if that is parsed already.
fn find<'a>(text: &'a str, parsed: Option<&Object<'a>>, steps: &[String]) -> Lookup<'a> {
    let Some((step, rest)) = steps.split_first() else {
        return Ok((text != "null").then_some(Cow::Borrowed(text)));
    };
    let member = |object: &Object<'a>| object.members.iter().rfind(|it| it.0 == **step).map(|it| it.1);
    let child = match (parsed, text.as_bytes().first()) {
        (Some(object), _) => member(object),
        (_, Some(b'{')) => member(&Object::parse(text)?),
        (_, Some(b'[')) => {
            step.parse().ok().and_then(|index: usize| object::items(text)?.get(index).copied())
        }
        (_, Some(b'"')) => return find_in_string(&serde_json::from_str::<String>(text)?, steps),
        _ => None,
    };
    child.map_or(Ok(None), |child| find(child, parsed.and_then(|it| it.child(child)), rest))
}

/// A producer may have serialised it twice. Further levels are an error, which bounds the recursion by the pointer's length.
fn find_in_string(content: &str, steps: &[String]) -> Lookup<'static> {
    let is_quoted = |text: &str| text.trim_start().starts_with('"');
    let content =
        if is_quoted(content) { Cow::Owned(serde_json::from_str(content)?) } else { Cow::Borrowed(content) };
    if is_quoted(&content) {
        return serde_json::from_str::<BTreeMap<String, &RawValue>>(&content).map(|_| None);
    }
    if !content.trim_start().starts_with(['{', '[']) {
        return Ok(None);
    }
    let document = Document::parse(content.as_bytes())?;
    Ok(find(document.root, document.object.as_ref(), steps)?.map(|found| Cow::Owned(found.into_owned())))
}

/// Like [`object::text`], as a copy.
pub fn scalar(json: &str) -> Option<String> {
    object::text(json).map(Cow::into_owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::schema::Schemas;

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

    fn any_json() -> impl Strategy<Value = String> {
        let space = || select(&["", "", " ", "\n"][..]);
        let leaves = &["null", "1.10", "1e999", r#""}é""#, r#""\"{""#, r#""{\"a\":2}""#, "{ }", "[{}]"][..];
        select(leaves).prop_map(String::from).prop_recursive(4, 40, 3, move |value| {
            let name = select(&["a", "a", "a", "b", r"\u0061", "payload", r"\ud800"][..]);
            let member =
                (name, space(), value).prop_map(|(name, s, value)| format!("\"{name}\"{s}:{s}{value}{s}"));
            prop::collection::vec(member, 0..4).prop_map(|members| format!("{{{}}}", members.join(",")))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]

        #[test]
        fn one_pass_gives_the_fields_and_errors_of_a_pass_for_each_level(
            payload in any_json(),
            end in select(&["}", " }\n", r#","payload":{"a":3}}"#][..]),
            damage in prop::option::of((any::<Index>(), select(&b"{}\",: \x0c\xff"[..]))),
        ) {
            let mut text = format!(r#"{{"schema": {{"a":1}}, "payload": {payload}{end}"#).into_bytes();
            if let Some((at, byte)) = damage {
                text.insert(at.index(text.len() + 1), byte);
            }
            let pointers = ["/schema", "/schema/a", "/payload", "/payload/a", "/payload/a/a", "/payload/b/a", "/payload/a/a/a"];
            let read = |document: Result<Document<'_>, serde_json::Error>| {
                format!("{:?}", document.map(|it| (it.root(), pointers.map(|to| it.get(&Pointer::parse(to).unwrap())))))
            };
            let expected = read(serde_json::from_slice(&text).map(|it: &RawValue| Document { root: it.get(), object: None }));
            let schemas = Schemas::default();
            for _ in ["unknown schema", "known schema"] {
                prop_assert_eq!(&read(Document::parse_by(&text, |it| schemas.parse(it, &["a", "payload"]))), &expected);
                schemas.get(r#"{"a":1}"#).unwrap();
            }
        }
    }

    #[test]
    fn last_of_repeated_names_is_found_at_any_depth() {
        let deep = format!("{}1{}", r#"{"a":"#.repeat(200), "}".repeat(200));
        for first in ["{}", &deep] {
            let text = format!(r#"{{"a":{first},"a":{{"b":1,"b":2}}}}"#);
            let document = Document::parse_by(text.as_bytes(), |it| Object::parse_with(it, &["a"])).unwrap();
            assert_eq!(document.text(&Pointer::parse("/a/b").unwrap()).unwrap(), "2");
        }
    }
}
