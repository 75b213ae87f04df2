//! Schemas in the notation of Kafka Connect's `JsonConverter`, in which the registry client also restates Avro's.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;
use serde_json::Value;

use crate::json::object::{Object, WHITESPACE};
use crate::parameter::MAX_SCALE;

/// The schemas of several hundred tables.
const MAX_CACHED_BYTES: usize = 4 << 20;

/// Debezium reads PostgreSQL's negative scales as unsigned, so it writes the values of `numeric(5,-2)` with the scale 2046.
const MAX_STATED_SCALE: i32 = 2047;

/// How a value is represented. A second has 10 to the power of a time's `u8` units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' names describe them")]
pub enum Type {
    /// Not specified.
    Any,
    /// An unrecognised logical type that is not a string.
    Unknown,
    Boolean,
    Integer,
    Float,
    Double,
    /// A number in digits, quoted or not.
    Number,
    /// Kafka Connect's, with its scale, unless each value has its own.
    Decimal(Option<i32>),
    /// A string without a logical type. Some connector modes write decimals and bytes as such.
    String,
    Text,
    Json,
    Uuid,
    Base64,
    Hex,
    /// Little-endian bytes, with the number of bits unless it is unlimited.
    Bits(Option<u32>),
    Date,
    Time(u8),
    Timestamp(u8),
    Instant(u8),
    Duration(u8),
    Iso(Temporal),
    /// An object of calendar and clock components.
    Structured(Temporal),
    Geometry,
    Vector,
    SparseVector,
    Array,
    Map,
    Struct,
}

/// What an ISO 8601 text represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants' names describe them")]
pub enum Temporal {
    Date,
    Time,
    ZonedTime,
    Timestamp,
    Instant,
    Interval,
}

/// A Kafka Connect schema.
#[derive(Debug)]
pub struct Schema {
    /// How its values are represented.
    pub value_type: Type,
    /// That of its logical type or struct; empty if it has none.
    pub name: String,
    /// The default of an optional value, which converters write in place of null unless configured otherwise.
    pub null_default: Option<Value>,
    /// Those of a struct.
    pub fields: BTreeMap<String, Arc<Self>>,
    /// That of an array's items or a map's values.
    pub items: Option<Arc<Self>>,
}

impl Schema {
    /// The JSON parser's nesting limit bounds this recursion.
    fn new(json: &Value) -> Arc<Self> {
        let name = json["name"].as_str().unwrap_or_default();
        let value_type = logical_type(name, json).unwrap_or_else(|| match json["type"].as_str() {
            Some("struct") if !name.starts_with("io.debezium.") => Type::Struct,
            Some("string") => Type::String,
            _ if !name.is_empty() => Type::Unknown,
            Some("boolean") => Type::Boolean,
            Some("int8" | "int16" | "int32" | "int64") => Type::Integer,
            Some("float" | "float32") => Type::Float,
            Some("double" | "float64") => Type::Double,
            Some("bytes") => Type::Base64,
            Some("array") => Type::Array,
            Some("map") => Type::Map,
            _ => Type::Any,
        });
        let fields = json["fields"].as_array().into_iter().flatten();
        Arc::new(Self {
            value_type,
            name: name.to_owned(),
            null_default: json.get("default").filter(|it| json["optional"] == true && !it.is_null()).cloned(),
            fields: fields.filter_map(|it| Some((it["field"].as_str()?.to_owned(), Self::new(it)))).collect(),
            items: json.get("items").or_else(|| json.get("values")).map(Self::new),
        })
    }

    /// The schema at the end of a JSON pointer's steps.
    pub(super) fn at(self: &Arc<Self>, steps: &[String]) -> Option<Arc<Self>> {
        steps.iter().try_fold(self, |schema, step| schema.fields.get(step).or(schema.items.as_ref())).cloned()
    }
}

/// The names in lower case are Avro's.
pub fn logical_type(name: &str, json: &Value) -> Option<Type> {
    let parameter = |name| crate::json::scalar(&json["parameters"][name].to_string())?.parse::<i32>().ok();
    Some(match name.strip_prefix("io.debezium.").unwrap_or(name) {
        "org.apache.kafka.connect.data.Decimal" | "decimal" => {
            Type::Decimal(parameter("scale").filter(|scale| (-MAX_SCALE..=MAX_STATED_SCALE).contains(scale)))
        }
        "data.VariableScaleDecimal" | "big-decimal" => Type::Decimal(None),
        "time.Date" | "org.apache.kafka.connect.data.Date" | "date" => Type::Date,
        "time.Time" | "org.apache.kafka.connect.data.Time" | "time-millis" => Type::Time(3),
        "time.MicroTime" | "time-micros" => Type::Time(6),
        "time.NanoTime" => Type::Time(9),
        "time.Timestamp" | "org.apache.kafka.connect.data.Timestamp" | "local-timestamp-millis" => {
            Type::Timestamp(3)
        }
        "time.MicroTimestamp" | "local-timestamp-micros" => Type::Timestamp(6),
        "time.NanoTimestamp" | "local-timestamp-nanos" => Type::Timestamp(9),
        "timestamp-millis" => Type::Instant(3),
        "timestamp-micros" => Type::Instant(6),
        "timestamp-nanos" => Type::Instant(9),
        "time.MicroDuration" => Type::Duration(6),
        "time.NanoDuration" => Type::Duration(9),
        "time.Year" => Type::Integer,
        "time.IsoDate" => Type::Iso(Temporal::Date),
        "time.IsoTime" => Type::Iso(Temporal::Time),
        "time.ZonedTime" => Type::Iso(Temporal::ZonedTime),
        "time.IsoTimestamp" => Type::Iso(Temporal::Timestamp),
        "time.ZonedTimestamp" => Type::Iso(Temporal::Instant),
        "time.Interval" => Type::Iso(Temporal::Interval),
        "time.StructuredDate" => Type::Structured(Temporal::Date),
        "time.StructuredTime" => Type::Structured(Temporal::Time),
        "time.StructuredZonedTime" => Type::Structured(Temporal::ZonedTime),
        "time.StructuredTimestamp" => Type::Structured(Temporal::Timestamp),
        "time.StructuredZonedTimestamp" => Type::Structured(Temporal::Instant),
        "time.StructuredDuration" => Type::Structured(Temporal::Interval),
        "data.Enum" | "data.EnumSet" | "data.Xml" | "data.Ltree" | "data.Tsvector" => Type::Text,
        "data.Json" => Type::Json,
        "data.Uuid" | "uuid" => Type::Uuid,
        // The limit is PostgreSQL's. Debezium writes `i32::MAX` for a type without a length.
        "data.Bits" => {
            Type::Bits(parameter("length").map(i32::unsigned_abs).filter(|bits| *bits <= 83_886_080))
        }
        "data.DoubleVector" | "data.FloatVector" => Type::Vector,
        "data.SparseDoubleVector" => Type::SparseVector,
        name if name.starts_with("data.geometry.") => Type::Geometry,
        _ => return None,
    })
}

/// Parsed schemas by their text. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Schemas(Arc<RwLock<Cache>>);

#[derive(Debug, Default)]
struct Cache {
    by_text: BTreeMap<String, Arc<Schema>>,
    bytes: usize,
}

impl Schemas {
    /// Like [`Object::parse_with`]. The schema before a `payload` is most of the text, so a known one is only compared.
    pub fn parse<'a>(
        &self,
        json: &'a str,
        parents: &[impl AsRef<str>],
    ) -> Result<Object<'a>, serde_json::Error> {
        let skip = |text: &'a str, tokens: [&str; 2]| {
            tokens
                .iter()
                .try_fold(text, |rest, token| Some(rest.strip_prefix(token)?.trim_start_matches(WHITESPACE)))
        };
        let Some(start) = skip(json, ["{", r#""schema":"#]) else { return Object::parse_with(json, parents) };
        if let Some((_, rest)) = self.strip_cached(start)
            && let Some(payload) = skip(rest, [",", r#""payload":"#]).and_then(|it| it.strip_suffix('}'))
            && let Ok(child) = Object::parse_with(payload, parents)
        {
            let mut object = Object::default();
            object.push("schema".into(), &start[..start.len() - rest.len()], None);
            object.push("payload".into(), payload.trim_ascii_end(), Some(child));
            return Ok(object);
        }
        let object = Object::parse_with(json, parents)?;
        if let [(_, schema), (name, _)] = &object.members[..]
            && name == "payload"
        {
            // Caches the schema for the next message.
            let _ = self.get(schema);
        }
        Ok(object)
    }

    /// The cached schema with which a text starts, and the rest of the text. Nothing is parsed.
    fn strip_cached<'a>(&self, text: &'a str) -> Option<(Arc<Schema>, &'a str)> {
        let cache = self.0.read();
        // No JSON object is a prefix of another, so only the preceding entry can be one of this text.
        let (known, schema) =
            cache.by_text.range::<str, _>((Bound::Unbounded, Bound::Included(text))).next_back()?;
        text.strip_prefix(known.as_str()).map(|rest| (Arc::clone(schema), rest))
    }

    /// `None` unless the text is a JSON object.
    #[must_use]
    pub fn get(&self, text: &str) -> Option<Arc<Schema>> {
        if !text.starts_with('{') {
            return None;
        }
        if let Some((schema, "")) = self.strip_cached(text) {
            return Some(schema);
        }
        let schema = Schema::new(&serde_json::from_str(text).ok()?);
        let mut cache = self.0.write();
        if cache.bytes > MAX_CACHED_BYTES {
            *cache = Cache::default();
        }
        cache.bytes += text.len();
        cache.by_text.insert(text.to_owned(), Arc::clone(&schema));
        Some(schema)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_schema_is_parsed_once_until_the_cache_is_full() {
        let schemas = Schemas::default();
        let texts = [r#"{"type":"int32"}"#, r#"{"type":"int32","name":"date"}"#, "{}"];
        for (text, first) in texts.map(|text| (text, schemas.get(text).unwrap())) {
            assert!(Arc::ptr_eq(&first, &schemas.get(text).unwrap()));
            assert_eq!(schemas.strip_cached(&format!("{text},1")).unwrap().1, ",1");
        }
        schemas.get(&format!(r#"{{"doc":"{}"}}"#, "x".repeat(MAX_CACHED_BYTES))).unwrap();
        schemas.get(r#"{"type":"bytes"}"#).unwrap();
        assert_eq!(schemas.0.read().by_text.len(), 1);
    }
}
