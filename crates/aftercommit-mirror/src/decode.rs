//! Decodes a field by its schema, or else by the config's `types`, or else by its column.

mod infer;
mod notation;
mod placeholder;
pub(super) mod printed;
mod temporal;
#[cfg(test)]
mod tests;

use aftercommit_diagnostics::DatabaseKind;
use aftercommit_mapping::json::object::{Object, items, text};
use aftercommit_mapping::parameter::MAX_SCALE;
use aftercommit_mapping::schema::{Schema, Type};
use aftercommit_mapping::{connect_decimal, scaled};
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};

use self::placeholder::Placeholder;
use super::Mirror;
use super::datum::Datum;
use super::event::Field;
use super::schema::sql_type;
use super::table::{Column, Kind};

/// More than the 6 dimensions of PostgreSQL's arrays.
const MAX_DEPTH: usize = 32;

/// `None` is the placeholder of an unchanged large value. The error has the reason and the fix, and never the value.
pub(crate) fn decode(
    field: &Field,
    column: &Column,
    database: DatabaseKind,
    mirror: &Mirror,
) -> Result<Option<Datum>, String> {
    let placeholder = Placeholder::new(&mirror.placeholder);
    if placeholder.is_written_as(&field.json) {
        return Ok(None);
    }
    // A scalar key has the type of the field that its column holds.
    let name = match field.name.as_str() {
        "" => mirror.rename.iter().find(|(_, to)| **to == column.name).map_or(&column.name, |(from, _)| from),
        name => name,
    };
    let context = Context { field, name, stated: mirror.types.get(name).copied(), column, database };
    let datum = context.value(&field.json, field.schema.as_deref(), 0)?;
    Ok((!placeholder.is_bytes_of(&datum)).then_some(datum))
}

/// The type for a new column that holds this field.
pub(crate) fn column_type(field: &Field, database: DatabaseKind) -> String {
    let (whole, item) = if let Some(schema) = &field.schema {
        (schema.value_type, schema.items.as_ref().map(|items| items.value_type))
    } else {
        let first = items(&field.json).and_then(|items| items.into_iter().find(|item| *item != "null"));
        (infer::by_shape(&field.json), first.map(infer::by_shape))
    };
    match (whole, database) {
        (Type::Array, DatabaseKind::Postgres) => {
            format!("{}[]", sql_type(item.unwrap_or(Type::Text), database))
        }
        _ => sql_type(whole, database),
    }
}

struct Context<'a> {
    field: &'a Field,
    /// The field's key in `types`.
    name: &'a str,
    /// Its value there, which for an array describes the items.
    stated: Option<Type>,
    column: &'a Column,
    database: DatabaseKind,
}

impl Context<'_> {
    fn value(&self, json: &str, schema: Option<&Schema>, depth: usize) -> Result<Datum, String> {
        if json == "null" {
            return Ok(Datum::Null);
        }
        let (declared, logical) = schema.map_or((Type::Any, ""), |it| (it.value_type, &it.name));
        let value_type = match (declared, self.stated) {
            (Type::Any | Type::Unknown, Some(stated)) if stated != Type::Json && json.starts_with('[') => {
                Type::Array
            }
            (Type::Any | Type::Unknown, Some(stated))
            | (
                Type::String,
                Some(stated @ (Type::Text | Type::Number | Type::Base64 | Type::Hex | Type::Iso(_))),
            ) => stated,
            (Type::Any, None) => self.infer(json)?,
            (Type::Unknown, None) => {
                let fix = self.fix("json");
                return Err(format!(
                    "its logical type {logical} is not supported; exclude the field, or to copy it as written, {fix}"
                ));
            }
            (Type::String, _) if self.column.kind == Kind::Bytes => {
                let fix = self.fix("base64");
                return Err(format!(
                    "its schema does not specify how the string represents bytes; {fix}, or \"hex\" or \"text\", to match the connector's binary.handling.mode"
                ));
            }
            _ => declared,
        };
        let invalid = || {
            let (origin, fix) = match self.stated {
                _ if value_type == declared => ("its schema", "exclude the field"),
                Some(_) => ("`types`", "correct `types` in the config file"),
                None => ("the column", "set the field's type under `types` in the config file"),
            };
            format!("the value does not have the type that {origin} specifies; {fix}")
        };
        match value_type {
            Type::Array => {
                let items = items(json).filter(|_| depth < MAX_DEPTH).ok_or_else(invalid)?;
                let item = |json| self.value(json, schema.and_then(|it| it.items.as_deref()), depth + 1);
                items.into_iter().map(item).collect::<Result<_, _>>().map(Datum::Array)
            }
            Type::Bits(length) => bits(json, self.bit_length(length)?).ok_or_else(invalid),
            _ => self.single(json, value_type).ok_or_else(invalid),
        }
    }

    fn single(&self, json: &str, value_type: Type) -> Option<Datum> {
        let kind = self.column.kind;
        let written = || text(json).unwrap_or(json.into());
        Some(match value_type {
            Type::Boolean => Datum::Boolean(json.parse().ok()?),
            Type::Integer | Type::Number => number(&text(json)?)?,
            Type::Float => Datum::Float(text(json)?.parse().ok()?),
            Type::Double => Datum::Double(text(json)?.parse().ok()?),
            Type::Decimal(scale) => number(&connect_decimal(json, scale)?)?,
            Type::String
                if matches!(kind, Kind::Integer | Kind::Decimal { .. } | Kind::Float | Kind::Double) =>
            {
                let text = text(json)?;
                number(&text).unwrap_or_else(|| Datum::Text(text.into_owned()))
            }
            Type::Json | Type::Map if self.column.type_name() == "hstore" => {
                Datum::Text(notation::hstore(&written())?)
            }
            Type::Text if kind == Kind::Bytes => Datum::Bytes(text(json)?.into_owned().into_bytes()),
            Type::String | Type::Text | Type::Uuid => Datum::Text(text(json)?.into_owned()),
            Type::Json | Type::Map | Type::Struct => Datum::Text(written().into_owned()),
            Type::Base64 => self.bytes(base64(&text(json)?)?)?,
            Type::Hex => self.bytes(hex::decode(&*text(json)?).ok()?)?,
            Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Instant(_) | Type::Duration(_) => {
                temporal::counted(&text(json)?, value_type)?
            }
            Type::Iso(temporal) => temporal::iso(&text(json)?, temporal)?,
            Type::Structured(temporal) => temporal::structured(&Object::parse(json).ok()?, temporal, kind)?,
            Type::Geometry if matches!(kind, Kind::Json | Kind::Text) => Datum::Text(json.to_owned()),
            Type::Geometry => self.geometry(&Object::parse(json).ok()?)?,
            Type::Vector => self.vector(json)?,
            Type::SparseVector => Datum::Text(notation::sparse_vector(&Object::parse(json).ok()?)?),
            Type::Any | Type::Unknown | Type::Array | Type::Bits(_) => return None,
        })
    }

    /// With `include.unknown.datatypes`, a type that the connector does not know arrives as the bytes of its text. So does each
    /// element in an array of a domain.
    fn bytes(&self, bytes: Vec<u8>) -> Option<Datum> {
        let kind = self.column.kind;
        let is_unknown = kind == Kind::Other || self.column.is_domain_array();
        if self.database != DatabaseKind::Postgres || !is_unknown {
            return Some(Datum::Bytes(bytes));
        }
        let text = String::from_utf8(bytes).ok()?;
        let value = match kind {
            Kind::Boolean | Kind::Bytes | Kind::Date | Kind::Timestamp { .. } | Kind::Instant { .. } => {
                printed::scalar(&text, kind)
            }
            _ => None,
        };
        Some(value.unwrap_or(Datum::Text(text)))
    }

    fn bit_length(&self, declared: Option<u32>) -> Result<u32, String> {
        let length = match self.column.kind {
            Kind::Bits { length: None } => None,
            Kind::Bits { length } => declared.or(length),
            _ => declared,
        };
        length.or_else(|| matches!(self.stated, Some(Type::Bits(_))).then_some(0)).ok_or_else(|| {
            let fix = self.fix("bits");
            format!("the event lacks the length of a varying bit string; exclude the field, or to copy it without leading zeros, {fix}")
        })
    }

    fn fix(&self, type_name: &str) -> String {
        let is_bare = self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        let key = if is_bare { self.name.to_owned() } else { serde_json::Value::from(self.name).to_string() };
        format!("set `types = {{ {key} = \"{type_name}\" }}` in the config file")
    }
}

/// The names in capitals are those of `decimal.handling.mode=string`.
fn number(text: &str) -> Option<Datum> {
    let (mantissa, exponent) = match text {
        "NaN" | "NAN" => return Some(Datum::Double(f64::NAN)),
        "Infinity" | "POSITIVE_INFINITY" => return Some(Datum::Double(f64::INFINITY)),
        "-Infinity" | "NEGATIVE_INFINITY" => return Some(Datum::Double(f64::NEG_INFINITY)),
        _ => text.split_once(['e', 'E']).unwrap_or((text, "0")),
    };
    let (sign, unsigned) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    if whole.is_empty() || !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(Datum::Number(match exponent.parse().ok().filter(|it| (-MAX_SCALE..=MAX_SCALE).contains(it))? {
        0 => mantissa.to_owned(),
        exponent => {
            scaled(&format!("{sign}{whole}{fraction}"), i32::try_from(fraction.len()).ok()? - exponent)
        }
    }))
}

/// A text that is valid in both alphabets has the same bytes in both.
fn base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).or_else(|_| BASE64_URL_SAFE.decode(text)).ok()
}

fn bits(json: &str, length: u32) -> Option<Datum> {
    let digits =
        Vec::from_iter(base64(&text(json)?)?.iter().rev().map(|byte| format!("{byte:08b}"))).concat();
    let digits = digits.trim_start_matches('0');
    Some(Datum::Bits("0".repeat((length as usize).saturating_sub(digits.len())) + digits))
}
