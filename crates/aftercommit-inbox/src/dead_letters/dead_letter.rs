use aftercommit_core::driver::dead_letter::{MAX_ERROR, MAX_FIELD, header, ordering_key, readable};
use aftercommit_core::driver::identity::position;
use aftercommit_core::driver::origin;
use aftercommit_core::{FailureClass, HeaderValue, Message, MessageId, Origin};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The diagnostics of a dead letter. Except for the keys, their size is bounded, however large the message is.
///
/// A field is `None` if its header is missing: a very large message leaves room for few headers, and another client may
/// have published the dead letter.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The message's inbox id, or `None` if it has no usable id.
    pub message_id: Option<MessageId>,
    /// The event type.
    pub event_type: Option<String>,
    /// The id of the aggregate that the event belongs to.
    pub aggregate_id: Option<String>,
    /// The message's [own key](Message::key).
    pub key: Option<Vec<u8>>,
    /// The key by which the consumer ordered it, and whose order a replay keeps. It differs from `key` only with
    /// [`key_from`](crate::Consumer::key_from) or [`ordered_keyless`](crate::Consumer::ordered_keyless).
    pub ordering_key: Option<Vec<u8>>,
    /// The class of the last failure.
    pub class: Option<FailureClass>,
    /// The last error.
    pub error: Option<String>,
    /// How many attempts failed.
    pub attempts: Option<i64>,
    /// When the first attempt failed, by the database's clock.
    pub first_failed_at: Option<OffsetDateTime>,
    /// When the last attempt failed.
    pub last_failed_at: Option<OffsetDateTime>,
    /// When the event occurred, according to the producer.
    pub occurred_at: Option<OffsetDateTime>,
    /// The consumer that dead-lettered it.
    pub consumer: Option<String>,
    /// Where the message was delivered from when it first failed.
    pub origin: Option<Origin>,
    /// Fields that were instructions to the broker. A replay does not send them again.
    pub commands: Option<String>,
    /// The dead letter's position, on brokers that have positions.
    pub position: Option<String>,
    /// The body's size in bytes, or `None` if there is no body. An empty body has size 0.
    pub size: Option<usize>,
}

impl DeadLetter {
    /// Reads the diagnostics from a dead letter's headers.
    #[must_use]
    pub fn of(message: &Message) -> Self {
        let text = |name| message.headers.get(name).and_then(HeaderValue::as_str);
        let field = |name| text(name).map(|text| readable(text, MAX_FIELD));
        let time = |name| text(name).and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
        let of_message = |field: &Option<String>| field.as_deref().map(|text| readable(text, MAX_FIELD));
        let number = |value: &HeaderValue| value.as_i64().or_else(|| value.as_str()?.parse().ok());
        Self {
            message_id: message_id(message),
            event_type: field(header::EVENT_TYPE).or_else(|| of_message(&message.event_type)),
            aggregate_id: of_message(&message.aggregate_id).or_else(|| field(header::AGGREGATE_ID)),
            key: message.key.as_deref().map(<[u8]>::to_vec),
            ordering_key: ordering_key::of(message).map(Vec::from),
            class: text(header::CLASS)
                .and_then(|text| FailureClass::ALL.iter().copied().find(|class| class.as_str() == text)),
            error: text(header::ERROR).map(|text| readable(text, MAX_ERROR)),
            attempts: message.headers.get(header::ATTEMPTS).and_then(number),
            first_failed_at: time(header::FIRST_FAILED_AT),
            last_failed_at: time(header::LAST_FAILED_AT),
            occurred_at: message.occurred_at,
            consumer: field(header::CONSUMER),
            origin: origin::recorded(&message.headers).map(|first| Origin {
                destination: readable(&first.destination, MAX_FIELD),
                routing_key: of_message(&first.routing_key),
                position: of_message(&first.position),
            }),
            commands: field(header::COMMANDS),
            position: message.origin.position.clone(),
            size: message.body.as_ref().map(|body| body.len()),
        }
    }
}

/// The header holds a sanitised copy of the id. If the message's own id sanitises to the same text, that is the exact
/// id.
fn message_id(message: &Message) -> Option<MessageId> {
    let text = |name| message.headers.get(name).and_then(HeaderValue::as_str);
    let own = message.id.as_deref().and_then(|id| std::str::from_utf8(id).ok());
    let id = match (text(header::MESSAGE_ID), text(header::CONSUMER)) {
        (Some(noted), _) => own.filter(|own| readable(own, MAX_FIELD) == noted).unwrap_or(noted),
        // A consumer dead-lettered it for having no id.
        (None, Some(_)) => return None,
        (None, None) => {
            return text(position::HEADER)
                .map_or_else(|| message.resolved_id(), |id| MessageId::new(id).ok());
        }
    };
    MessageId::new(id).ok()
}

#[cfg(test)]
mod tests {
    use aftercommit_core::driver::Diagnostics;
    use aftercommit_core::{ConsumerName, Destination};

    use super::*;

    fn dead_letter(message: &Message, id: Option<&str>) -> DeadLetter {
        let consumer = ConsumerName::new("billing").unwrap();
        let mut diagnostics = Diagnostics::new(consumer, FailureClass::Invariant, "no such order");
        diagnostics.message_id = id.map(str::to_owned);
        diagnostics.first_failed_at = Some(OffsetDateTime::UNIX_EPOCH);
        DeadLetter::of(&diagnostics.dead_letter(message, Destination::new("dead")).message)
    }

    #[test]
    fn dead_letter_exposes_its_recorded_diagnostics() {
        let dead_letter = dead_letter(&Message::new("abc").with_type("order.created"), Some("a:7"));
        assert_eq!(dead_letter.message_id.unwrap().as_str(), "a:7");
        assert_eq!(dead_letter.event_type.as_deref(), Some("order.created"));
        assert_eq!((dead_letter.class, dead_letter.attempts), (Some(FailureClass::Invariant), Some(1)));
        assert_eq!(dead_letter.error.as_deref(), Some("no such order"));
        assert_eq!(dead_letter.first_failed_at, Some(OffsetDateTime::UNIX_EPOCH));
        assert_eq!((dead_letter.last_failed_at, dead_letter.size), (None, Some(3)));
    }

    #[test]
    fn message_id_is_the_exact_id_that_the_consumer_used() {
        let with_newline = "evt\n1";
        assert_eq!(
            dead_letter(&Message::new("").with_id(with_newline), Some(with_newline))
                .message_id
                .unwrap()
                .as_str(),
            with_newline
        );
        // The message has a native id, but the consumer took the id from elsewhere.
        assert_eq!(
            dead_letter(&Message::new("").with_id("native"), Some("a:7")).message_id.unwrap().as_str(),
            "a:7"
        );
        assert_eq!(dead_letter(&Message::new("").with_id("native"), None).message_id, None);
        let foreign = DeadLetter::of(&Message::new("").with_id("evt-1"));
        assert_eq!(foreign.message_id.unwrap().as_str(), "evt-1");
        assert_eq!(DeadLetter::of(&Message::default()).size, None);
    }
}
