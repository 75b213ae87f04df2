//! The validated id of a message.

use std::borrow::Cow;
use std::sync::Arc;

use crate::body::MAX_JSON_DEPTH;

/// The maximum length of a message id, in bytes.
pub const MAX_MESSAGE_ID: usize = 255;

/// A validated message id: 1 to 255 bytes of UTF-8, without U+0000 and not only whitespace. Compared byte by byte;
/// never truncated or trimmed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MessageId(Arc<str>);

impl MessageId {
    /// Validates an id.
    ///
    /// # Errors
    /// [`IdError`] naming the rule that is broken.
    pub fn new(id: impl Into<String>) -> Result<Self, IdError> {
        Self::checked(&id.into())
    }

    /// Validates an id that may be binary, such as the 16 bytes of a UUID.
    ///
    /// UTF-8 without NUL is taken as it is. Other bytes become `hex:` and two lowercase digits for each.
    ///
    /// # Errors
    /// [`IdError`] if the id is empty, or too long in that form: binary ids can have 125 bytes.
    pub fn from_bytes(id: &[u8]) -> Result<Self, IdError> {
        Self::checked(&as_text(id)?)
    }

    /// Joins the parts of an id as [`IdSource::Fields`](super::IdSource::Fields) does.
    ///
    /// # Errors
    /// [`IdError`] if a part is blank, or the result is too long.
    pub fn from_parts(parts: &[impl AsRef<[u8]>]) -> Result<Self, IdError> {
        let text = |part| match as_text(part)? {
            text if text.trim().is_empty() => Err(IdError::Missing),
            text => Ok(text.into_owned()),
        };
        join(&parts.iter().map(|part| text(part.as_ref())).collect::<Result<Vec<_>, _>>()?)
    }

    /// Formats a UUID with hyphens, which is always a valid id.
    pub(crate) fn from_uuid(bits: u128) -> Self {
        let mut text = format!("{bits:032x}");
        for index in [8, 13, 18, 23] {
            text.insert(index, '-');
        }
        Self(text.into())
    }

    /// [`new`](Self::new) without the intermediate `String`.
    pub(super) fn checked(id: &str) -> Result<Self, IdError> {
        if id.trim().is_empty() {
            return Err(IdError::Missing);
        }
        if id.len() > MAX_MESSAGE_ID {
            return Err(IdError::TooLong { found: id.len(), max: MAX_MESSAGE_ID });
        }
        if id.contains('\0') {
            return Err(IdError::Nul);
        }
        Ok(Self(id.into()))
    }

    /// Returns the id.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for MessageId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The stored form of an id, or of one part of it. See [`MessageId::from_bytes`].
pub(super) fn as_text(bytes: &[u8]) -> Result<Cow<'_, str>, IdError> {
    const PREFIX: &str = "hex:";
    const MAX_BINARY: usize = (MAX_MESSAGE_ID - PREFIX.len()) / 2;
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Ok(Cow::Borrowed(text)),
        _ if bytes.len() > MAX_BINARY => Err(IdError::TooLong { found: bytes.len(), max: MAX_BINARY }),
        _ => Ok(Cow::Owned(format!("{PREFIX}{}", hex::encode(bytes)))),
    }
}

/// Joins the parts with `:`, escaping `:` and `\` with `\`. Otherwise `a:b` + `c` and `a` + `b:c` would be the same id.
pub(super) fn join(parts: &[String]) -> Result<MessageId, IdError> {
    match parts {
        [] => Err(IdError::Missing),
        [only] => MessageId::new(only.as_str()),
        _ => {
            let escaped: Vec<_> =
                parts.iter().map(|part| part.replace('\\', "\\\\").replace(':', "\\:")).collect();
            MessageId::new(escaped.join(":"))
        }
    }
}

/// Why a message has no usable id. The error text is recorded in the dead letter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// Absent, empty or only white space.
    #[error("no message id")]
    Missing,
    /// The id exceeds [`MAX_MESSAGE_ID`].
    #[error("message id too long: {found} bytes, the maximum is {max}")]
    TooLong {
        /// The actual length in bytes.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// The id contains U+0000, which databases reject in text.
    #[error("message id contains NUL")]
    Nul,
    /// The id is a JSON or header value other than a string, bytes or an integer.
    #[error("message id is not text")]
    NotText,
    /// The id is configured as a field of the body, but the body is not JSON.
    #[error("cannot read the message id: the body is not JSON")]
    NotJson,
    /// The id is configured as a field of the body, which nests too deeply to be parsed.
    #[error("cannot read the message id: the JSON body nests deeper than {MAX_JSON_DEPTH} levels")]
    TooDeep,
}
