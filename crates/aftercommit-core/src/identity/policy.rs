//! Where a subscription finds the id of its messages.

use serde_json::Value;

use super::extractor::Extractor;
use super::message_id::{IdError, MessageId, as_text, join};
use super::position;
use crate::headers::HeaderValue;
use crate::message::Message;
use crate::{body, cloud_events};

/// Where the message id comes from, and what happens to a message without one.
///
/// There is no fallback from one source to another, because that could give one message two ids. Binary ids are
/// [stored in hexadecimal](MessageId::from_bytes).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdPolicy {
    /// Where the id is read from.
    pub source: IdSource,
    /// What happens if it is missing.
    pub missing: MissingId,
}

/// Where the message id is read from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdSource {
    /// The broker's native id: AMQP `message_id`, or a header or property on other brokers.
    #[default]
    Native,
    /// CloudEvents: `source` and `id` together, from the binary mode's headers (`cloudEvents:`,
    /// `cloudEvents_`, `ce_`, `ce-`, `CE_`) or the structured mode's JSON body, whatever its content type.
    CloudEvents,
    /// Several fields together, such as a business key of order and action.
    Fields(Vec<Field>),
    /// The message's position, for messages without an id, on brokers that [have one](crate::Capabilities::has_positions). It
    /// survives retries and replays, and differs in a recreated topic.
    ///
    /// **It does not detect a producer's resend**, which is stored at another position.
    Position,
    /// A function; see [`IdPolicy::from_fn`].
    Custom(Extractor),
}

/// One part of an id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Field {
    /// A header, by its exact name.
    Header(String),
    /// A field of the JSON body, as a JSON Pointer (RFC 6901): `/order/id`.
    Json(String),
    /// [`Message::event_type`].
    EventType,
    /// [`Message::aggregate_id`].
    AggregateId,
    /// [`Message::key`].
    Key,
}

/// What happens to a message without an id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingId {
    /// It is dead-lettered.
    #[default]
    DeadLetter,
    /// The message is handled under a generated id. **It is not deduplicated**: a redelivery gets another id and is handled
    /// again.
    GENERATE,
}

/// The result of [`IdPolicy::resolve`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolved {
    /// The message's own id.
    Own(MessageId),
    /// The message has no id, and the caller must generate one.
    Generate,
}

impl IdPolicy {
    /// Creates a policy that reads the id from `source` and dead-letters messages without one.
    #[must_use]
    pub const fn new(source: IdSource) -> Self {
        Self { source, missing: MissingId::DeadLetter }
    }

    /// Creates a policy that reads the id from the JSON body, at a JSON Pointer.
    #[must_use]
    pub fn json(pointer: impl Into<String>) -> Self {
        Self::new(IdSource::Fields(vec![Field::Json(pointer.into())]))
    }

    /// Creates a policy that derives the id from the message's [position](IdSource::Position).
    #[must_use]
    pub const fn position() -> Self {
        Self::new(IdSource::Position)
    }

    /// Creates a policy that calls `extract`, which returns the id as text or bytes, or `None` if there is none.
    ///
    /// It must return the same id for every delivery of a message, including retries and replays: use the body, the key or the
    /// producer's headers, not the origin. A message on which it panics is dead-lettered.
    ///
    /// ```
    /// use aftercommit_core::IdPolicy;
    ///
    /// // The first column of a CSV line.
    /// let policy = IdPolicy::from_fn(|message| {
    ///     message.body.as_deref()?.split(|byte| *byte == b',').next().map(<[u8]>::to_vec)
    /// });
    /// ```
    #[must_use]
    pub fn from_fn<T: AsRef<[u8]>>(extract: impl Fn(&Message) -> Option<T> + Send + Sync + 'static) -> Self {
        Self::new(IdSource::Custom(Extractor::new(extract)))
    }

    /// Finds the id of a message.
    ///
    /// # Errors
    /// [`IdError`] if the id is invalid, or if it is missing and the policy is not [`MissingId::GENERATE`].
    pub fn resolve(&self, message: &Message) -> Result<Resolved, IdError> {
        match (self.find(message), self.missing) {
            (Err(IdError::Missing), MissingId::GENERATE) => Ok(Resolved::Generate),
            (found, _) => found.map(Resolved::Own),
        }
    }

    fn find(&self, message: &Message) -> Result<MessageId, IdError> {
        match &self.source {
            IdSource::Native => MessageId::from_bytes(message.id.as_deref().ok_or(IdError::Missing)?),
            IdSource::CloudEvents => cloud_event(message),
            IdSource::Fields(fields) => joined(fields, message),
            IdSource::Position => position::id(message),
            IdSource::Custom(extractor) => extractor.extract(message),
        }
    }
}

fn joined(fields: &[Field], message: &Message) -> Result<MessageId, IdError> {
    let mut json = None;
    let mut parts = Vec::with_capacity(fields.len());
    for field in fields {
        parts.push(part(field, message, &mut json)?);
    }
    join(&parts)
}

fn part(field: &Field, message: &Message, json: &mut Option<Value>) -> Result<String, IdError> {
    let found = match field {
        Field::Header(name) => header_text(message.headers.get(name))?,
        Field::Json(pointer) => {
            let value = parsed(message, json)?;
            json_text(value.pointer(pointer))?
        }
        Field::EventType => message.event_type.clone(),
        Field::AggregateId => message.aggregate_id.clone(),
        Field::Key => message.key.as_deref().map(as_text).transpose()?.map(String::from),
    };
    found.filter(|part| !part.trim().is_empty()).ok_or(IdError::Missing)
}

fn parsed<'a>(message: &Message, json: &'a mut Option<Value>) -> Result<&'a Value, IdError> {
    if json.is_none() {
        let text = body::json_text(message.body.as_deref().unwrap_or_default());
        let invalid = |_| if body::is_too_deep(&text) { IdError::TooDeep } else { IdError::NotJson };
        *json = Some(serde_json::from_slice(&text).map_err(invalid)?);
    }
    json.as_ref().ok_or(IdError::NotJson)
}

fn header_text(value: Option<&HeaderValue>) -> Result<Option<String>, IdError> {
    match value {
        None | Some(HeaderValue::Null) => Ok(None),
        Some(value) => match (value.as_i64(), value.as_bytes()) {
            (Some(number), _) => Ok(Some(number.to_string())),
            (None, Some(bytes)) => as_text(&bytes).map(|text| Some(text.into_owned())),
            (None, None) => Err(IdError::NotText),
        },
    }
}

fn json_text(value: Option<&Value>) -> Result<Option<String>, IdError> {
    match value {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        // Floats are rejected because their text depends on the formatter.
        Some(Value::Number(number)) if number.is_i64() || number.is_u64() => Ok(Some(number.to_string())),
        Some(_) => Err(IdError::NotText),
    }
}

fn cloud_event(message: &Message) -> Result<MessageId, IdError> {
    for prefix in cloud_events::PREFIXES {
        let attribute = |name: &str| header_text(message.headers.get(&format!("{prefix}{name}")));
        if let (Some(source), Some(id)) = (attribute("source")?, attribute("id")?) {
            return cloud_event_id(source, id);
        }
    }
    let mut json = None;
    let value = match parsed(message, &mut json) {
        Ok(value) if cloud_events::is_structured(message, value) => value,
        Err(error) if error == IdError::TooDeep || cloud_events::is_declared_structured(message) => {
            return Err(error);
        }
        _ => return Err(IdError::Missing),
    };
    match (json_text(value.pointer("/source"))?, json_text(value.pointer("/id"))?) {
        (Some(source), Some(id)) => cloud_event_id(source, id),
        _ => Err(IdError::Missing),
    }
}

/// CloudEvents 1.0, "id": producers must make `source` + `id` unique for each distinct event.
fn cloud_event_id(source: String, id: String) -> Result<MessageId, IdError> {
    if source.trim().is_empty() || id.trim().is_empty() {
        return Err(IdError::Missing);
    }
    join(&[source, id])
}

#[cfg(test)]
mod tests;
