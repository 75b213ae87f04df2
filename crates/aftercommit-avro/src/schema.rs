//! Parses a writer's schema, and reduces it to what decoding needs.

use std::collections::HashMap;
use std::sync::Arc;

use apache_avro::schema::{InnerDecimalSchema, Name, UuidSchema};
use serde_json::{Value, json};

use crate::connect::Translator;

/// The position of a node in its [`Schema`]. Named types are shared, and may be recursive.
pub(crate) type NodeId = usize;

pub(crate) enum Node {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes(Length),
    Uuid(Length),
    Decimal { length: Length, scale: usize },
    BigDecimal,
    Enum(Vec<String>),
    Array(NodeId),
    Map(NodeId),
    Union(Vec<NodeId>),
    Record(Vec<(String, NodeId)>),
}

#[derive(Clone, Copy)]
pub(crate) enum Length {
    Prefixed,
    Fixed(usize),
}

pub(crate) struct Schema {
    pub(crate) nodes: Vec<Node>,
    pub(crate) root: NodeId,
    /// In Kafka Connect's notation.
    pub(crate) connect: Arc<str>,
}

impl Schema {
    /// Parses the last text. Each text may use the names that earlier ones define.
    pub(crate) fn parse(texts: &[impl AsRef<str>]) -> Result<Self, String> {
        // As fields of one record, the schemas share their names. `parse_list` accepts only named types, and panics on
        // some of them.
        let mut fields = Vec::new();
        let (mut translator, mut connect) = (Translator::default(), String::new());
        for (n, text) in texts.iter().enumerate() {
            let mut schema =
                serde_json::from_str(text.as_ref()).map_err(|e| format!("it is not JSON: {e}"))?;
            connect = translator.translate(&schema);
            remove_reader_attributes(&mut schema);
            fields.push(json!({ "name": format!("schema{n}"), "type": schema }));
        }
        let all = json!({ "type": "record", "name": "__aftercommit_schemas", "fields": fields });
        let all = apache_avro::Schema::parse(all).map_err(|e| format!("it is not an Avro schema: {e}"))?;
        let mut builder = Builder::default();
        let mut root = None;
        if let apache_avro::Schema::Record(all) = &all {
            for field in &all.fields {
                root = Some(builder.add(&field.schema)?);
            }
        }
        Ok(Self { nodes: builder.nodes, root: root.ok_or("it is empty")?, connect: connect.into() })
    }
}

/// Defaults, aliases and documentation do not affect the encoding, and registries accept some that the parser rejects.
fn remove_reader_attributes(schema: &mut Value) {
    match schema {
        Value::Array(schemas) => schemas.iter_mut().for_each(remove_reader_attributes),
        Value::Object(attributes) => {
            attributes.retain(|name, _| !matches!(name.as_str(), "default" | "aliases" | "doc"));
            attributes.values_mut().for_each(remove_reader_attributes);
        }
        _ => {}
    }
}

#[derive(Default)]
struct Builder<'s> {
    nodes: Vec<Node>,
    names: HashMap<&'s Name, NodeId>,
}

impl<'s> Builder<'s> {
    /// The JSON parser's nesting limit bounds this recursion.
    fn add(&mut self, schema: &'s apache_avro::Schema) -> Result<NodeId, String> {
        use apache_avro::Schema as Avro;

        // The id is reserved first, because a record's fields may refer to the record.
        let id = self.nodes.len();
        if !matches!(schema, Avro::Ref { .. }) {
            self.nodes.push(Node::Null);
            self.names.extend(schema.name().map(|name| (name, id)));
        }
        self.nodes[id] = match schema {
            Avro::Ref { name } => {
                return self
                    .names
                    .get(name)
                    .copied()
                    .ok_or_else(|| format!("the type {name} is not defined"));
            }
            Avro::Null => Node::Null,
            Avro::Boolean => Node::Boolean,
            Avro::Int | Avro::Date | Avro::TimeMillis => Node::Int,
            Avro::Long
            | Avro::TimeMicros
            | Avro::TimestampMillis
            | Avro::TimestampMicros
            | Avro::TimestampNanos
            | Avro::LocalTimestampMillis
            | Avro::LocalTimestampMicros
            | Avro::LocalTimestampNanos => Node::Long,
            Avro::Float => Node::Float,
            Avro::Double => Node::Double,
            Avro::String | Avro::Uuid(UuidSchema::String) => Node::String,
            Avro::Bytes => Node::Bytes(Length::Prefixed),
            Avro::Fixed(fixed) | Avro::Duration(fixed) => Node::Bytes(Length::Fixed(fixed.size)),
            Avro::Uuid(UuidSchema::Bytes) => Node::Uuid(Length::Prefixed),
            Avro::Uuid(UuidSchema::Fixed(fixed)) => Node::Uuid(Length::Fixed(fixed.size)),
            Avro::Decimal(decimal) => Node::Decimal {
                length: match &decimal.inner {
                    InnerDecimalSchema::Bytes => Length::Prefixed,
                    InnerDecimalSchema::Fixed(fixed) => Length::Fixed(fixed.size),
                },
                scale: decimal.scale,
            },
            Avro::BigDecimal => Node::BigDecimal,
            Avro::Enum(symbols) => Node::Enum(symbols.symbols.clone()),
            Avro::Array(array) => Node::Array(self.add(&array.items)?),
            Avro::Map(map) => Node::Map(self.add(&map.types)?),
            Avro::Union(union) => {
                Node::Union(union.variants().iter().map(|branch| self.add(branch)).collect::<Result<_, _>>()?)
            }
            Avro::Record(record) => {
                let fields =
                    record.fields.iter().map(|field| Ok((field.name.clone(), self.add(&field.schema)?)));
                Node::Record(fields.collect::<Result<_, String>>()?)
            }
        };
        Ok(id)
    }
}
