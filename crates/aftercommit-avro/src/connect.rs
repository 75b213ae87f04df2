//! Restates an Avro schema in the notation of Kafka Connect's `JsonConverter`.

use std::collections::HashMap;

use serde_json::{Value, json};

/// The notation has no references, so nested named types could otherwise grow exponentially.
const MAX_COPIED_BYTES: usize = 4 << 20;
const ANY: &str = r#""type":"any""#;

#[derive(Default)]
pub(crate) struct Translator {
    /// The members of each complete named type, by its full name.
    named: HashMap<String, String>,
    copied_bytes: usize,
}

impl Translator {
    /// The schema may use the names that earlier calls defined.
    pub(crate) fn translate(&mut self, schema: &Value) -> String {
        format!("{{{}}}", self.members(schema, ""))
    }

    /// A JSON object without its braces. The JSON parser's nesting limit bounds this recursion.
    fn members(&mut self, schema: &Value, namespace: &str) -> String {
        if let Value::Array(branches) = schema {
            let mut values: Vec<_> = branches
                .iter()
                .filter(|branch| *branch != "null" && branch["type"] != "null")
                .map(|branch| self.members(branch, namespace))
                .collect();
            let is_optional = values.len() < branches.len();
            let only = values.pop().filter(|_| values.is_empty());
            return format!(r#"{},"optional":{is_optional}"#, only.as_deref().unwrap_or(ANY));
        }
        let kind = match schema.get("type") {
            Some(nested) if !nested.is_string() => return self.members(nested, namespace),
            kind => kind.unwrap_or(schema).as_str().unwrap_or_default(),
        };
        let name = schema["name"].as_str().filter(|_| matches!(kind, "record" | "enum" | "fixed"));
        let name = name.map(|name| full_name(name, schema["namespace"].as_str().unwrap_or(namespace)));
        let namespace = name.as_ref().and_then(|name| name.rsplit_once('.')).map_or(namespace, |it| it.0);
        let plain = |kind: &str| format!(r#""type":{}"#, json!(kind));
        let mut members = vec![match kind {
            "boolean" | "float" | "double" | "string" | "bytes" => plain(kind),
            "int" => plain(schema["connect.type"].as_str().unwrap_or("int32")),
            "long" => plain("int64"),
            "enum" => plain("string"),
            "fixed" => plain("bytes"),
            "array" => format!(r#""type":"array","items":{{{}}}"#, self.members(&schema["items"], namespace)),
            "map" => {
                let values = self.members(&schema["values"], namespace);
                format!(r#""type":"map","keys":{{"type":"string"}},"values":{{{values}}}"#)
            }
            "record" => {
                let fields = schema["fields"].as_array().into_iter().flatten();
                let fields: Vec<_> = fields.map(|field| self.field(field, namespace)).collect();
                format!(r#""type":"struct","fields":[{}]"#, fields.join(","))
            }
            reference => return self.copy(reference, namespace),
        }];
        let logical = schema.get("connect.name").or_else(|| schema.get("logicalType"));
        members.extend(logical.map(|name| format!(r#""name":{name}"#)));
        let scale = || json!({ "scale": schema["scale"].as_i64().unwrap_or(0).to_string() });
        let parameters = schema.get("connect.parameters").cloned();
        let parameters = parameters.or_else(|| (schema["logicalType"] == "decimal").then(scale));
        members.extend(parameters.map(|parameters| format!(r#""parameters":{parameters}"#)));
        // Avro's notation for a default of bytes is not the JSON form.
        let default = schema.get("connect.default").filter(|_| !matches!(kind, "bytes" | "fixed"));
        members.extend(default.map(|default| format!(r#""default":{default}"#)));
        let members = members.join(",");
        self.named.extend(name.map(|name| (name, members.clone())));
        members
    }

    fn field(&mut self, field: &Value, namespace: &str) -> String {
        format!(r#"{{{},"field":{}}}"#, self.members(&field["type"], namespace), field["name"])
    }

    fn copy(&mut self, name: &str, namespace: &str) -> String {
        match self.named.get(&full_name(name, namespace)) {
            Some(members) if self.copied_bytes + members.len() <= MAX_COPIED_BYTES => {
                self.copied_bytes += members.len();
                members.clone()
            }
            _ => ANY.to_owned(),
        }
    }
}

/// A name in the null namespace gets a leading dot.
fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') { name.to_owned() } else { format!("{namespace}.{name}") }
}
