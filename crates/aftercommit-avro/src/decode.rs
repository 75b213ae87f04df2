//! Converts Avro's binary encoding to JSON text in one pass.
//!
//! apache-avro's decoder builds a tree, and its allocation limit is global and applies to each collection separately.
//! Here every value adds to the output, so the output limit also bounds memory and time.

mod input;
mod output;
#[cfg(test)]
mod tests;

use self::input::Input;
use self::output::Output;
use crate::error::DecodeError;
use crate::schema::{Length, Node, NodeId, Schema};

/// The deepest JSON that serde_json parses.
const MAX_DEPTH: usize = 127;
/// The innermost fields that an error names.
const MAX_REPORTED_FIELDS: usize = 16;

/// Why a value cannot be decoded.
#[derive(Debug)]
pub(crate) struct Invalid {
    reason: String,
    /// The enclosing fields, innermost first.
    fields: Vec<String>,
}

impl Invalid {
    fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), fields: Vec::new() }
    }

    fn in_field(mut self, name: &str) -> Self {
        match self.fields.len() {
            ..MAX_REPORTED_FIELDS => self.fields.push(name.to_owned()),
            MAX_REPORTED_FIELDS => self.fields.push("...".to_owned()),
            _ => {}
        }
        self
    }

    pub(crate) fn with_schema(self, id: u32) -> DecodeError {
        let pointer = self.fields.iter().rev().flat_map(|field| ["/", field]).collect();
        DecodeError::InvalidValue { id, pointer, reason: self.reason }
    }
}

type Result<T = ()> = std::result::Result<T, Invalid>;

pub(crate) fn to_json(schema: &Schema, payload: &[u8]) -> Result<Vec<u8>> {
    let mut decoder = Decoder { schema, input: Input(payload), output: Output::for_input(payload.len()) };
    decoder.value(schema.root, 0)?;
    decoder.input.finish()?;
    Ok(decoder.output.finish())
}

struct Decoder<'a> {
    schema: &'a Schema,
    input: Input<'a>,
    output: Output,
}

impl Decoder<'_> {
    /// `depth` counts the enclosing records, arrays and maps. A union cannot directly contain another.
    fn value(&mut self, node: NodeId, depth: usize) -> Result {
        let (input, output) = (&mut self.input, &mut self.output);
        match &self.schema.nodes[node] {
            Node::Null => output.raw("null"),
            Node::Boolean => output.raw(if input.boolean()? { "true" } else { "false" }),
            Node::Int => output.value(&input.int()?),
            Node::Long => output.value(&input.long()?),
            Node::Float => output.float(f32::from_le_bytes(input.array()?)),
            Node::Double => output.float(f64::from_le_bytes(input.array()?)),
            Node::String => output.value(input.string()?),
            Node::Bytes(length) => output.base64(input.bytes(*length)?),
            Node::Uuid(length) => output.uuid(input.bytes(*length)?),
            Node::Decimal { length, scale } => output.decimal(input.bytes(*length)?, *scale),
            Node::BigDecimal => self.big_decimal(),
            Node::Enum(symbols) => output.value(input.choice(symbols, "enum")?),
            Node::Union(branches) => {
                let branch = *input.choice(branches, "union")?;
                self.value(branch, depth)
            }
            _ if depth == MAX_DEPTH => {
                Err(Invalid::new(format!("it is nested more than {MAX_DEPTH} levels deep")))
            }
            Node::Array(item) => self.blocks(["[", "]"], |this| this.value(*item, depth + 1)),
            Node::Map(value) => self.blocks(["{", "}"], |this| {
                this.output.key(this.input.string()?)?;
                this.value(*value, depth + 1)
            }),
            Node::Record(fields) => self.record(fields, depth + 1),
        }
    }

    fn record(&mut self, fields: &[(String, NodeId)], depth: usize) -> Result {
        self.output.raw("{")?;
        for (n, (name, node)) in fields.iter().enumerate() {
            if n > 0 {
                self.output.raw(",")?;
            }
            self.output.key(name)?;
            self.value(*node, depth).map_err(|e| e.in_field(name))?;
        }
        self.output.raw("}")
    }

    fn blocks(&mut self, [open, close]: [&str; 2], mut item: impl FnMut(&mut Self) -> Result) -> Result {
        self.output.raw(open)?;
        let mut separator = "";
        while let count @ 1.. = self.input.block_count()? {
            for _ in 0..count {
                self.output.raw(separator)?;
                separator = ",";
                item(self)?;
            }
        }
        self.output.raw(close)
    }

    fn big_decimal(&mut self) -> Result {
        let mut parts = Input(self.input.bytes(Length::Prefixed)?);
        let (unscaled, scale) = (parts.bytes(Length::Prefixed)?, parts.int()?);
        parts.finish()?;
        if let Ok(scale) = usize::try_from(scale) {
            return self.output.decimal(unscaled, scale);
        }
        self.output.decimal(unscaled, 0)?;
        self.output.raw("e")?;
        self.output.value(&scale.unsigned_abs())
    }
}
