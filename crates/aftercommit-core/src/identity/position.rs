//! Ids from a message's position at the broker; see [`IdSource::Position`](crate::IdSource::Position).

use sha2::{Digest as _, Sha256};

use super::message_id::{IdError, MessageId};
use crate::headers::{HeaderValue, Headers};
use crate::message::{Message, Origin};
use crate::origin;

/// The header in which a retry, dead letter or replay carries the id of its original, because a copy has another position.
pub const HEADER: &str = "aftercommit-position-id";

/// Makes a source's own copy of a message keep the original's position id, in case the consumer uses it.
pub fn carry(original: &Message, copy: &mut Headers) {
    if let Ok(id) = id(original) {
        copy.set(HEADER, id.as_str());
    }
}

/// For sources: derives the position id from `current` instead of [`Message::origin`]. `former` lists the origins from which
/// an earlier release may have derived it.
pub fn set_origins(message: &mut Message, current: Origin, former: impl IntoIterator<Item = Origin>) {
    message.id_origins = std::iter::once(current).chain(former).collect();
}

/// Returns the other ids that an earlier release may have given this message. It is a duplicate if the inbox has any of them.
#[must_use]
pub fn former_ids(message: &Message) -> Vec<MessageId> {
    let (None, [current, former @ ..]) = (carried(message), &message.id_origins[..]) else {
        return Vec::new();
    };
    let differs =
        |origin: &&Origin| origin.destination != current.destination || origin.position != current.position;
    former.iter().filter(differs).filter_map(|origin| id_at(origin, message).ok()).collect()
}

/// Whether [`Message::id`] is only the position, which a source that [sets origins](set_origins) substituted for a missing id.
#[must_use]
pub fn is_substituted(message: &Message) -> bool {
    let is_id = |origin: &Origin| origin.position.as_deref().map(str::as_bytes) == message.id.as_deref();
    message.id_origins.first().is_some_and(|own| {
        is_id(own) || origin::recorded(&message.headers).is_some_and(|first| is_id(&first))
    })
}

/// For consumers: gives the message another position, and with it another id if its id [is its position](is_substituted).
pub fn replace(message: &mut Message, position: &str) {
    if is_substituted(message) {
        message.id = Some(position.to_owned().into());
    }
    message.origin.position = Some(position.to_owned());
    message.id_origins = vec![message.origin.clone()];
}

pub(super) fn id(message: &Message) -> Result<MessageId, IdError> {
    match carried(message) {
        Some(id) => MessageId::checked(id),
        None => id_at(message.id_origins.first().unwrap_or(&message.origin), message),
    }
}

fn carried(message: &Message) -> Option<&str> {
    message.headers.get(HEADER).and_then(HeaderValue::as_str)
}

/// Returns `position:<position>:<digest>`. Inboxes store this form, so it must not change.
///
/// A recreated topic reuses its positions, and clients cannot tell it from its predecessor. The digest therefore covers the
/// topic, the publish time and the content.
fn id_at(origin: &Origin, message: &Message) -> Result<MessageId, IdError> {
    let position = origin.position.as_deref().ok_or(IdError::Missing)?;
    let time = message.published_at.map(|at| at.unix_timestamp_nanos().to_be_bytes());
    let topic = origin.destination.as_bytes();
    let parts =
        [Some(topic), time.as_ref().map(|time| &time[..]), message.key.as_deref(), message.body.as_deref()];
    let mut digest = Sha256::new();
    for part in parts {
        let length = part.map_or(u64::MAX, |part| part.len() as u64);
        digest.update(length.to_be_bytes());
        digest.update(part.unwrap_or_default());
    }
    MessageId::checked(&["position:", position, ":", &hex::encode(&digest.finalize()[..16])].concat())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use time::OffsetDateTime;

    use super::*;
    use crate::dead_letter::{Detail, Diagnostics};
    use crate::{ConsumerName, FailureClass};

    fn record() -> Message {
        let mut record = Message::new("body").with_key("key");
        record.origin = Origin { position: Some("3/17".into()), ..Origin::new("orders") };
        record.published_at = OffsetDateTime::from_unix_timestamp(1).ok();
        record
    }

    #[test]
    fn stored_form_is_stable() {
        assert_eq!(id(&record()).unwrap().as_str(), "position:3/17:a91e3a194470b8333a3cc30216853180");
        assert_eq!(id(&Message::new("body")), Err(IdError::Missing));
    }

    #[test]
    fn changed_origin_keeps_the_released_id_as_a_former_id() {
        let mut changed = record();
        let released = id(&record()).unwrap();
        let current = Origin { destination: "shop/orders".into(), ..record().origin };
        set_origins(&mut changed, current.clone(), [current, record().origin]);
        assert_ne!(id(&changed).unwrap(), released);
        assert_eq!(former_ids(&changed), [released]);
        changed.headers.set(HEADER, "carried");
        assert_eq!(former_ids(&changed), [], "a copy has only its original's id");
    }

    #[test]
    fn id_that_equals_the_position_by_chance_is_not_substituted() {
        let mut message = record().with_id("3/17");
        assert!(!is_substituted(&message));
        set_origins(&mut message, record().origin, []);
        assert!(is_substituted(&message) && !is_substituted(&message.with_id("own")));
    }

    #[test]
    fn another_record_at_the_same_position_has_another_id() {
        let changes: [fn(&mut Message); 7] = [
            |_| {},
            |record| record.origin.destination = "refunds".into(),
            |record| record.published_at = OffsetDateTime::from_unix_timestamp(2).ok(),
            |record| record.key = None,
            |record| record.key = Some("".into()),
            |record| record.body = Some("other".into()),
            |record| (record.key, record.body) = (Some("keyb".into()), Some("ody".into())),
        ];
        let changed = changes.map(|change| {
            let mut record = record();
            change(&mut record);
            id(&record).unwrap()
        });
        assert_eq!(HashSet::from(changed).len(), changes.len());
    }

    #[test]
    fn copy_keeps_the_id_even_without_diagnostics() {
        let original = id(&record()).unwrap();
        let mut diagnostics =
            Diagnostics::new(ConsumerName::new("c").unwrap(), FailureClass::Transient, "failed");
        (diagnostics.position_id, diagnostics.detail) = (Some(original.clone()), Detail::Bare);
        let mut copy = diagnostics.mark(&record());
        copy.origin = Origin { position: Some("3/0".into()), ..Origin::new("orders.c.retry") };
        assert_eq!(id(&copy), Ok(original));
    }
}
