//! The errors of fetching and decoding.

/// The registry is unavailable or misconfigured. No message is at fault, so repeat the call later.
#[derive(Debug, thiserror::Error)]
#[error("cannot fetch schema {id} from the schema registry at {url}: {reason}")]
#[non_exhaustive]
pub struct RegistryError {
    pub(crate) id: u32,
    pub(crate) url: String,
    pub(crate) reason: String,
}

/// Why a framed value cannot be converted to JSON.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The registry does not have the schema, or [`fetch`](crate::Registry::fetch) was not called for the value.
    #[error(
        "schema {id} was not found in the schema registry; check that the producer uses the same registry"
    )]
    #[non_exhaustive]
    UnknownSchema {
        /// The schema id in the value's framing.
        id: u32,
    },
    /// The schema cannot be parsed, or a schema that it references is missing.
    #[error("schema {id} cannot be used: {reason}; fix it in the schema registry")]
    #[non_exhaustive]
    InvalidSchema {
        /// The schema id in the value's framing.
        id: u32,
        /// What is wrong with the schema.
        reason: String,
    },
    /// The schema is a Protobuf schema.
    #[error("schema {id} is a Protobuf schema, which is not supported; publish Avro or JSON")]
    #[non_exhaustive]
    Protobuf {
        /// The schema id in the value's framing.
        id: u32,
    },
    /// The bytes do not match the schema, or exceed a [limit](crate#limits).
    #[error(
        "cannot decode the Avro value with schema {id}{}: {reason}; check the producer's serializer",
        if pointer.is_empty() { String::new() } else { format!(" at {pointer}") }
    )]
    #[non_exhaustive]
    InvalidValue {
        /// The schema id in the value's framing.
        id: u32,
        /// The record fields that lead to the fault, such as `/after/price`. Empty for the whole value.
        pointer: String,
        /// What is wrong with the bytes.
        reason: String,
    },
}
