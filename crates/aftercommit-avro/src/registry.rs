//! The cache of schemas, and the conversion of framed values and messages.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use aftercommit_core::{BoxError, ConfigError, Converter, Message};
use async_trait::async_trait;
use parking_lot::RwLock;

use crate::client::{Client, Format};
use crate::decode;
use crate::error::{DecodeError, RegistryError};

/// A Schema Registry client with a cache, which converts values in Confluent's framing to JSON.
///
/// The framing is a zero byte and a 4-byte schema id. Schemas never change, so they stay cached. Clones share the cache.
///
/// As a [`Converter`] it replaces a framed body with its JSON. Tombstones and other bodies are unchanged, and so is the
/// key, unless [`with_keys`](Self::with_keys) is set.
///
/// ```
/// use aftercommit_avro::Registry;
///
/// let registry = Registry::new("http://localhost:8080/apis/ccompat/v7")?;
/// assert_eq!(registry.to_json(br#"{"not":"framed"}"#)?, None);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct Registry {
    shared: Arc<Shared>,
    converts_keys: bool,
}

struct Shared {
    client: Client,
    /// Unknown ids have no entry, so that invalid messages cannot grow the cache.
    formats: RwLock<HashMap<u32, Result<Arc<Format>, DecodeError>>>,
}

impl Registry {
    /// Creates a client without connecting.
    ///
    /// The URL may have a path, and a percent-encoded `user:password@` for basic authentication. `https` trusts the
    /// system's root certificates, which are read here, and Mozilla's.
    ///
    /// # Errors
    /// If the URL is invalid, or would send credentials over `http` to a host other than the local one.
    pub fn new(url: &str) -> Result<Self, ConfigError> {
        let shared = Shared { client: Client::new(url)?, formats: RwLock::default() };
        Ok(Self { shared: Arc::new(shared), converts_keys: false })
    }

    /// Makes the [`Converter`] also replace a framed key with its JSON.
    ///
    /// Set it only if the producer serializes keys with the registry: a binary key, such as a big-endian `long`, can
    /// start like a framed one.
    #[must_use]
    pub fn with_keys(mut self) -> Self {
        self.converts_keys = true;
        self
    }

    /// Fetches the uncached schemas of these values, with their references. Values without framing are ignored.
    ///
    /// An unknown or invalid schema is not an error here. [`to_json`](Self::to_json) reports it, and the next call
    /// requests it again. It must run in a Tokio runtime.
    ///
    /// # Errors
    /// If the registry is unavailable, does not respond within 5 seconds or rejects the credentials, or if the URL does
    /// not lead to a registry.
    ///
    /// # Cancel safety
    /// Cancel safe. The schemas that were complete stay cached.
    pub async fn fetch(&self, framed: &[&[u8]]) -> Result<(), RegistryError> {
        let ids: BTreeSet<u32> = framed.iter().filter_map(|bytes| Some(unframe(bytes)?.0)).collect();
        for id in ids {
            if self.cached(id).is_err() {
                self.store(id, self.shared.client.format(id).await?);
            }
        }
        Ok(())
    }

    /// Converts a [fetched](Self::fetch) value to [JSON text](crate#the-json-form). Returns `None` if it is not framed.
    ///
    /// # Errors
    /// If the schema is unknown, invalid or a Protobuf schema, or if the value does not match it or exceeds a
    /// [limit](crate#limits).
    pub fn to_json(&self, bytes: &[u8]) -> Result<Option<Vec<u8>>, DecodeError> {
        let Some((id, payload)) = unframe(bytes) else { return Ok(None) };
        match &*self.cached(id)? {
            Format::Avro(schema) => decode::to_json(schema, payload).map(Some).map_err(|e| e.with_schema(id)),
            Format::Json => Ok(Some(payload.to_vec())),
            Format::Protobuf => Err(DecodeError::Protobuf { id }),
        }
    }

    /// Returns the schema that a [fetched](Self::fetch) Avro value was written with, and `None` for any other value.
    ///
    /// It is JSON text in the notation of Kafka Connect's `JsonConverter`, and gives the units that the
    /// [JSON form](crate#the-json-form) lacks:
    ///
    /// ```json
    /// {"type":"struct","fields":[{"type":"int32","name":"io.debezium.time.Date","optional":true,"field":"due"}]}
    /// ```
    ///
    /// `name` is the type's `connect.name`, or else its `logicalType`. `parameters` and `default` are its
    /// `connect.parameters` and `connect.default`, except that bytes have no default. Named types and references are
    /// expanded, up to 4 MiB. A type beyond that limit, a recursive one, and a union of several types besides null have the
    /// type `any`.
    #[must_use]
    pub fn connect_schema(&self, bytes: &[u8]) -> Option<Arc<str>> {
        match &*self.cached(unframe(bytes)?.0).ok()? {
            Format::Avro(schema) => Some(Arc::clone(&schema.connect)),
            Format::Json | Format::Protobuf => None,
        }
    }

    fn cached(&self, id: u32) -> Result<Arc<Format>, DecodeError> {
        let formats = self.shared.formats.read();
        formats.get(&id).cloned().unwrap_or(Err(DecodeError::UnknownSchema { id }))
    }

    fn store(&self, id: u32, format: Result<Format, DecodeError>) {
        let mut formats = self.shared.formats.write();
        // A concurrent fetch may have succeeded, and its caller relies on that.
        if formats.get(&id).is_some_and(Result::is_ok) {
            return;
        }
        match format {
            Err(DecodeError::UnknownSchema { .. }) => formats.remove(&id),
            format => formats.insert(id, format.map(Arc::new)),
        };
    }

    fn key<'m>(&self, message: &'m Message) -> Option<&'m [u8]> {
        message.key.as_deref().filter(|_| self.converts_keys)
    }
}

/// The schema id and the payload.
fn unframe(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), payload))
}

#[async_trait]
impl Converter for Registry {
    async fn load(&self, messages: &[&Message]) -> Result<(), BoxError> {
        let values: Vec<_> =
            messages.iter().flat_map(|m| [m.body.as_deref(), self.key(m)]).flatten().collect();
        Ok(self.fetch(&values).await?)
    }

    fn convert(&self, message: &mut Message) -> Result<(), BoxError> {
        let json = |bytes: Option<&[u8]>| bytes.map_or(Ok(None), |bytes| self.to_json(bytes));
        let key = json(self.key(message)).map_err(|e| format!("the key is invalid: {e}"))?;
        if let Some(body) = json(message.body.as_deref())? {
            message.body = Some(body.into());
        }
        if let Some(key) = key {
            message.key = Some(key.into());
        }
        Ok(())
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry")
            .field("url", &self.shared.client.url)
            .field("converts_keys", &self.converts_keys)
            .finish_non_exhaustive()
    }
}
