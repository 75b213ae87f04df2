//! Turns a body or key into text: gzip, Schema Registry framing, Avro and byte order marks.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::io::Read as _;
use std::sync::Arc;

use aftercommit::Message;
use aftercommit::core::BoxError;
use aftercommit::core::driver::body::json_text;
use aftercommit_diagnostics::command::CommandError;
use flate2::read::MultiGzDecoder;

use super::schema::{Schema, Schemas};

/// No JSON text or other UTF-8 starts with these.
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Decodes bodies and keys.
#[derive(Clone, Debug)]
pub struct Decoder {
    /// In bytes.
    pub max_decompressed_size: usize,
    /// The Kafka Connect schemas that it has seen.
    pub schemas: Schemas,
    #[cfg(feature = "avro")]
    registry: Option<aftercommit::avro::Registry>,
}

type Text<'a> = Result<Cow<'a, [u8]>, String>;

/// A message's body and key, each decoded on first use, because a statement may want only their bytes.
pub(super) struct Decoded<'a> {
    pub(super) decoder: &'a Decoder,
    message: &'a Message,
    body: OnceCell<Text<'a>>,
    key: OnceCell<Text<'a>>,
}

impl Decoder {
    /// A decoder without a Schema Registry.
    #[must_use]
    pub fn new(max_decompressed_size: usize) -> Self {
        Self {
            max_decompressed_size,
            schemas: Schemas::default(),
            #[cfg(feature = "avro")]
            registry: None,
        }
    }

    pub(super) const fn lazily<'a>(&'a self, message: &'a Message) -> Decoded<'a> {
        Decoded { decoder: self, message, body: OnceCell::new(), key: OnceCell::new() }
    }

    fn decompress<'a>(&self, bytes: &'a [u8]) -> Text<'a> {
        if !bytes.starts_with(GZIP_MAGIC) {
            return Ok(Cow::Borrowed(bytes));
        }
        let (max, mut plain) = (self.max_decompressed_size, Vec::new());
        let read = MultiGzDecoder::new(bytes).take(max as u64 + 1).read_to_end(&mut plain);
        if read.map_err(|error| format!("the body is not valid gzip: {error}"))? > max {
            return Err(format!(
                "the decompressed body exceeds {max} bytes; raise max_decompressed_size in the config file and replay it"
            ));
        }
        Ok(Cow::Owned(plain))
    }

    /// The text of a body.
    ///
    /// # Errors
    ///
    /// If it is invalid gzip or Avro, or too large.
    pub fn body<'a>(&self, bytes: &'a [u8]) -> Text<'a> {
        let plain = self.decompress(bytes)?;
        Ok(match (self.with_registry(&plain)?, plain) {
            (Some(json), _) => Cow::Owned(json),
            (None, Cow::Borrowed(plain)) => json_text(plain),
            (None, Cow::Owned(plain)) => Cow::Owned(json_text(&plain).into_owned()),
        })
    }

    /// The text of a key.
    ///
    /// # Errors
    ///
    /// If it is invalid Avro.
    pub fn key<'a>(&self, bytes: &'a [u8]) -> Text<'a> {
        Ok(match (self.with_registry(bytes)?, bytes) {
            (Some(json), _) => Cow::Owned(json),
            // A big-endian integer also starts with a zero byte, and its last bytes may be digits.
            (None, [0, _, _, _, _, b'{' | b'[' | b'"', ..]) => json_text(bytes),
            (None, _) => Cow::Borrowed(bytes),
        })
    }
}

#[cfg(feature = "avro")]
impl Decoder {
    /// Makes it read Avro.
    ///
    /// # Errors
    ///
    /// If the URL is invalid.
    pub fn set_registry(&mut self, url: &str) -> Result<(), CommandError> {
        self.registry = Some(aftercommit::avro::Registry::new(url)?);
        Ok(())
    }

    /// Whether it reads Avro.
    #[must_use]
    pub const fn has_registry(&self) -> bool {
        self.registry.is_some()
    }

    /// Fetches the schemas of these bodies and keys. Cancel safe.
    pub async fn load(&self, parts: Vec<&[u8]>) -> Result<(), BoxError> {
        let Some(registry) = &self.registry else { return Ok(()) };
        let framings = Vec::from_iter(parts.into_iter().filter_map(framing));
        Ok(registry.fetch(&Vec::from_iter(framings.iter().map(|framing| &framing[..]))).await?)
    }

    /// The schema of a body or key, if it is Avro.
    #[must_use]
    pub fn writer_schema(&self, part: &[u8]) -> Option<Arc<Schema>> {
        self.schemas.get(&self.registry.as_ref()?.connect_schema(&framing(part)?)?)
    }

    fn with_registry(&self, bytes: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let json = self.registry.as_ref().map_or(Ok(None), |registry| registry.to_json(bytes));
        json.map_err(|error| aftercommit::core::driver::chain(&error))
    }
}

/// The bytes that would hold a zero and a schema id. Only those are decompressed.
#[cfg(feature = "avro")]
pub(super) fn framing(part: &[u8]) -> Option<[u8; 5]> {
    if !part.starts_with(GZIP_MAGIC) {
        return part.first_chunk().copied();
    }
    let mut framing = [0; 5];
    MultiGzDecoder::new(part).read_exact(&mut framing).ok().map(|()| framing)
}

#[cfg(not(feature = "avro"))]
#[expect(
    missing_docs,
    clippy::must_use_candidate,
    clippy::unused_self,
    reason = "the signatures and docs are those of the feature"
)]
impl Decoder {
    pub fn set_registry(&mut self, _: &str) -> Result<(), CommandError> {
        Err(CommandError::NotCompiled(vec!["avro"]))
    }

    pub const fn has_registry(&self) -> bool {
        false
    }

    pub async fn load(&self, _: Vec<&[u8]>) -> Result<(), BoxError> {
        Ok(())
    }

    pub const fn writer_schema(&self, _: &[u8]) -> Option<Arc<Schema>> {
        None
    }

    const fn with_registry(&self, _: &[u8]) -> Result<Option<Vec<u8>>, String> {
        Ok(None)
    }
}

impl Decoded<'_> {
    pub(super) fn body(&self) -> Result<Option<&[u8]>, String> {
        let decode = |bytes| self.body.get_or_init(|| self.decoder.body(bytes)).as_deref();
        self.message.body.as_deref().map(decode).transpose().map_err(String::clone)
    }

    pub(super) fn key(&self) -> Result<Option<&[u8]>, String> {
        let decode = |bytes| self.key.get_or_init(|| self.decoder.key(bytes)).as_deref();
        self.message.key.as_deref().map(decode).transpose().map_err(String::clone)
    }
}

/// What to do about bytes that are not JSON, if their start shows their format.
#[must_use]
pub fn advice(bytes: &[u8]) -> &'static str {
    match bytes {
        [0, _, _, _, _, ..] => {
            "; it starts like Schema Registry framing, so for Avro set `schema_registry` in the config file"
        }
        [b'O', b'b', b'j', 1, ..] => {
            "; it is an Avro container file, but only Avro with Schema Registry framing is read"
        }
        _ => "",
    }
}

#[cfg(all(test, feature = "avro"))]
mod tests {
    use super::*;

    #[test]
    fn schema_id_is_found_with_and_without_gzip() {
        for (plain, expected) in [(&b"\0\0\0\0\x07data"[..], Some([0, 0, 0, 0, 7])), (b"\0\0", None)] {
            let mut compressed = Vec::new();
            flate2::read::GzEncoder::new(plain, flate2::Compression::fast())
                .read_to_end(&mut compressed)
                .unwrap();
            assert_eq!(framing(plain), expected);
            assert_eq!(framing(&compressed), expected);
        }
    }
}
