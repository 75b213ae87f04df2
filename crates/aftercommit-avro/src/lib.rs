//! Decodes Avro messages to JSON, with schemas from a Confluent-compatible Schema Registry.
//!
//! [`Registry`] is a [`Converter`](aftercommit_core::Converter). Pass it to `Consumer::converter`, and handlers read JSON
//! bodies. While the registry is unavailable, a message with an uncached schema pauses the consumer.
//!
//! # Examples
//!
//! ```no_run
//! use aftercommit_avro::Registry;
//!
//! # async fn run(body: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
//! let registry = Registry::new("https://user:password@registry.example.com")?;
//! registry.fetch(&[body]).await?;
//! if let Some(json) = registry.to_json(body)? {
//!     println!("{}", String::from_utf8_lossy(&json));
//! }
//! # Ok(()) }
//! ```
//!
//! # The JSON form
//!
//! A value is decoded with the schema that it was written with. The form is that of Kafka Connect's `JsonConverter` with
//! `schemas.enable=false` and `decimal.format=NUMERIC`, except that no union is wrapped in an object.
//!
//! | Avro | JSON |
//! |---|---|
//! | record, map | An object |
//! | union | The value of its branch |
//! | enum, `uuid` | A string |
//! | bytes, fixed, `duration` | A base64 string |
//! | int, long | A number with every digit |
//! | float, double | The shortest number that identifies the value, or `"NaN"`, `"Infinity"` or `"-Infinity"` |
//! | `decimal`, `big-decimal` | A number with every digit and its scale, such as `1234567.80` |
//! | `date`, `time-*`, `timestamp-*`, `local-timestamp-*` | The integer, in the type's unit |
//!
//! A value with a JSON Schema is returned without its framing, and is not validated. Protobuf is not supported.
//!
//! # Limits
//!
//! | What | Maximum |
//! |---|---|
//! | Nesting of records, arrays and maps | 127 levels |
//! | The JSON text | 256 times the size of the Avro value, but at least 1 MiB and at most 64 MiB |
//! | A decimal | 1,024 bytes, which is over 2,400 digits |
//! | Direct and indirect references of a schema | 256 |

mod client;
mod connect;
mod decode;
mod error;
mod registry;
mod schema;

pub use error::{DecodeError, RegistryError};
pub use registry::Registry;
