//! Ids for messages that have none.
//!
//! Such a message is claimed under a random id, because two equal messages must both be applied. Its attempt and crash
//! limits need a key that survives redelivery. Messages that share that key share their limits, but none is skipped.

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{HeaderValue, IdError, Message, MessageId, Redelivered};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::environment;

pub(crate) const PREFIX: &str = "made-up-";

pub(crate) fn random_id() -> Result<MessageId, IdError> {
    MessageId::new(format!("{PREFIX}{}", environment::new_uuid()))
}

/// The key under which the message's failures and starts are counted.
pub(crate) fn counter_key(message: &Message, redelivered: Redelivered) -> Result<MessageId, IdError> {
    let header = message.headers.get(header::MESSAGE_ID).and_then(HeaderValue::as_str);
    let from_retry_tier = header.filter(|id| id.starts_with(PREFIX)).and_then(|id| MessageId::new(id).ok());
    let key = match from_retry_tier {
        Some(key) => key,
        // Without a position, equal messages have the same digest. They are kept apart for as long as possible.
        None if message.origin.position.is_none() && redelivered == Redelivered::No => random_id()?,
        None => MessageId::new(format!("{PREFIX}{}", digest(message)))?,
    };
    // A retry that waits in the client keeps its first key.
    Ok(message.stand_in_id(|| key).clone())
}

/// Headers are left out because brokers change some of them on redelivery.
fn digest(message: &Message) -> Uuid {
    let origin = &message.origin;
    let texts = [
        &origin.position,
        &origin.routing_key,
        &message.event_type,
        &message.correlation_id,
        &message.trace_id,
    ];
    let texts = texts.map(|text| text.as_deref().map(str::as_bytes));
    let bytes = [Some(origin.destination.as_bytes()), message.key.as_deref(), message.body.as_deref()];
    let mut hasher = Sha256::new();
    for part in texts.into_iter().chain(bytes).map(Option::unwrap_or_default) {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let hash = hasher.finalize();
    Uuid::from_bytes(std::array::from_fn(|index| hash[index]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(body: &'static str, position: Option<&str>, redelivered: Redelivered) -> MessageId {
        let mut message = Message::new(body);
        message.origin.position = position.map(str::to_owned);
        counter_key(&message, redelivered).unwrap()
    }

    #[test]
    fn redelivered_message_keeps_its_key() {
        assert_eq!(key("a", Some("0/1"), Redelivered::No), key("a", Some("0/1"), Redelivered::Unknown));
        assert_eq!(key("a", None, Redelivered::Yes), key("a", None, Redelivered::Yes));
        let held = Message::new("a");
        assert_eq!(counter_key(&held, Redelivered::No), counter_key(&held, Redelivered::Yes));
    }

    #[test]
    fn different_messages_have_different_keys() {
        assert_ne!(key("a", Some("0/1"), Redelivered::Yes), key("a", Some("0/2"), Redelivered::Yes));
        assert_ne!(key("a", None, Redelivered::No), key("a", None, Redelivered::No));
        assert_ne!(key("a", None, Redelivered::Yes), key("b", None, Redelivered::Yes));
    }
}
