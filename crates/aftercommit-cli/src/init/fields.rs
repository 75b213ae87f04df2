//! The fields of the samples, and which of them belongs to a column.

use std::cmp::Reverse;

use serde_json::Value;

use super::columns::Table;
use crate::samples::is_avro_json;

/// Deep enough for Stripe's `/data/object/address/city`, also inside a schema's envelope.
const MAX_DEPTH: usize = 5;

pub(super) struct Field {
    pub(super) pointer: String,
    /// The names on the way to it, in lower case and without punctuation.
    path: Vec<String>,
    /// The first that is not null.
    pub(super) value: Value,
    /// Its entry in Kafka Connect's schema; null if the samples have none.
    pub(super) schema: Value,
}

pub(super) struct Fields(Vec<Field>);

/// So that `orderId` matches `order_id`.
pub(super) fn normalized(name: &str) -> String {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// `consume` reads the value of an Avro union without the name of its type.
fn unwrap_unions(record: &mut Value) {
    const TYPES: [&str; 9] = ["string", "bytes", "int", "long", "float", "double", "boolean", "array", "map"];
    for (_, value) in record.as_object_mut().into_iter().flatten() {
        let only =
            value.as_object_mut().filter(|union| union.len() == 1).and_then(|union| union.iter_mut().next());
        if let Some((_, inner)) =
            only.filter(|(name, _)| name.contains('.') || TYPES.contains(&name.as_str()))
        {
            *value = inner.take();
        }
        unwrap_unions(value);
    }
}

impl Fields {
    /// `None` if no sample is an object.
    pub(super) fn of<'a>(bodies: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut fields = Self(Vec::new());
        for bytes in bodies {
            let mut body: Value = serde_json::from_slice(bytes).unwrap_or_default();
            if is_avro_json(bytes) {
                unwrap_unions(&mut body);
            }
            match body.get("payload").filter(|_| body["schema"]["type"] == "struct") {
                Some(payload) => fields.add("/payload", &["payload".to_owned()], payload, &body["schema"]),
                None => fields.add("", &[], &body, &Value::Null),
            }
        }
        (!fields.0.is_empty()).then_some(fields)
    }

    fn add(&mut self, pointer: &str, path: &[String], value: &Value, schema: &Value) {
        if let Some(inner) =
            value.as_str().and_then(|text| serde_json::from_str(text).ok()).filter(Value::is_object)
        {
            return self.add(pointer, path, &inner, &Value::Null);
        }
        for (name, value) in value.as_object().into_iter().flatten().filter(|_| path.len() < MAX_DEPTH) {
            let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
            let path = [path, &[normalized(name)]].concat();
            let mut members = schema["fields"].as_array().into_iter().flatten();
            let schema = members.find(|member| member["field"] == **name).unwrap_or(&Value::Null);
            match self.0.iter_mut().find(|field| field.pointer == pointer) {
                Some(known) if known.value.is_null() => known.value = value.clone(),
                Some(_) => {}
                None => self.0.push(Field {
                    pointer: pointer.clone(),
                    path: path.clone(),
                    value: value.clone(),
                    schema: schema.clone(),
                }),
            }
            self.add(&pointer, &path, value, schema);
        }
    }

    pub(super) fn at(&self, pointer: &str) -> Option<&Field> {
        self.0.iter().find(|field| field.pointer == pointer)
    }

    /// The first of these top-level fields that is a string or an integer.
    pub(super) fn top(&self, names: &[&str]) -> Option<&Field> {
        let is_usable = |field: &&Field| field.value.is_string() || field.value.is_i64();
        names.iter().find_map(|name| self.0.iter().filter(is_usable).find(|field| field.path == [*name]))
    }

    /// The pointer to the object that holds the row: the outermost of those that have the most columns.
    pub(super) fn row(&self, table: &Table) -> &str {
        let objects = std::iter::once("").chain(self.0.iter().map(|field| field.pointer.as_str()));
        let rank = |row: &&str| {
            let direct =
                |field: &&Field| field.pointer.rsplit_once('/').is_some_and(|(parent, _)| parent == *row);
            let found = table.columns.iter().filter_map(|column| self.find(row, table, &column.name));
            (Reverse(found.filter(direct).count()), row.matches('/').count())
        };
        objects.min_by_key(rank).unwrap_or_default()
    }

    /// A column's field within `row`: `customer_id` is `/customerId` or `/customer/id`, `sku` may be `/item/sku`, and the `id` of
    /// `orders` may be `/orderId`.
    pub(super) fn find(&self, row: &str, table: &Table, column: &str) -> Option<&Field> {
        let exact = self.at(&format!("{row}/{column}"));
        let (column, depth) = (normalized(column), row.matches('/').count());
        let entity = normalized(table.name.rsplit('.').next().unwrap_or_default());
        let entity = entity.strip_suffix('s').unwrap_or(&entity);
        let within = || {
            self.0
                .iter()
                .filter(|field| field.pointer.strip_prefix(row).is_some_and(|rest| rest.starts_with('/')))
        };
        let named = |name: &str| {
            within().filter(|field| field.path[depth..].concat() == name).min_by_key(|field| field.path.len())
        };
        // A nested `id` is that of another entity, and several nested fields of one name are ambiguous.
        let nested =
            Vec::from_iter(within().filter(|field| column != "id" && field.path.last() == Some(&column)));
        let prefixed = format!("{entity}{column}");
        let prefixed = named(&prefixed)
            .filter(|_| table.columns.iter().all(|other| normalized(&other.name) != prefixed));
        // Next to `orderId`, `id` is the event's own.
        prefixed
            .filter(|_| matches!(&*column, "id" | "type"))
            .or(exact)
            .or_else(|| named(&column))
            .or(prefixed)
            .or_else(|| named(column.strip_prefix(entity)?))
            .or_else(|| nested.first().copied().filter(|_| nested.len() == 1))
    }
}
