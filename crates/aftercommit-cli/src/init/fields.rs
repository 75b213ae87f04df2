//! The fields of the samples, and which of them belongs to a column.

use std::cmp::Reverse;

use serde_json::Value;

use super::columns::Table;

/// Deep enough for Stripe's `/data/object/address/city`, or a Debezium row inside its schema's envelope.
const MAX_DEPTH: usize = 5;

pub(super) struct Field {
    pub(super) pointer: String,
    /// The names on the way to it, in lower case and without punctuation.
    path: Vec<String>,
    /// The first that is not null.
    pub(super) value: Value,
}

pub(super) struct Fields(Vec<Field>);

/// So that `orderId` matches `order_id`.
fn normalized(name: &str) -> String {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

impl Fields {
    /// `None` if no sample is an object.
    pub(super) fn of<'a>(bodies: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut fields = Self(Vec::new());
        bodies
            .filter_map(|body| serde_json::from_slice(body).ok())
            .for_each(|body| fields.add("", &[], &body));
        (!fields.0.is_empty()).then_some(fields)
    }

    fn add(&mut self, pointer: &str, path: &[String], value: &Value) {
        if let Some(inner) =
            value.as_str().and_then(|text| serde_json::from_str(text).ok()).filter(Value::is_object)
        {
            return self.add(pointer, path, &inner);
        }
        for (name, value) in value.as_object().into_iter().flatten().filter(|_| path.len() < MAX_DEPTH) {
            let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
            let path = [path, &[normalized(name)]].concat();
            match self.0.iter_mut().find(|field| field.pointer == pointer) {
                Some(known) if known.value.is_null() => known.value = value.clone(),
                Some(_) => {}
                None => {
                    self.0.push(Field { pointer: pointer.clone(), path: path.clone(), value: value.clone() })
                }
            }
            self.add(&pointer, &path, value);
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

    /// The pointer to the envelope, if the samples are Debezium's change events.
    pub(super) fn debezium(&self) -> Option<&'static str> {
        let has = |envelope, name| self.at(&format!("{envelope}/{name}")).is_some();
        ["", "/payload"].into_iter().find(|envelope| has(*envelope, "op") && has(*envelope, "after"))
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
        named(&format!("{entity}{column}"))
            .or_else(|| named(&column))
            .or_else(|| named(column.strip_prefix(entity)?))
            .or_else(|| nested.first().copied().filter(|_| nested.len() == 1))
    }
}
