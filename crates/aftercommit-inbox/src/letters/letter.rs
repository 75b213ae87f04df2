use aftercommit_core::dead_letter::{MAX_ERROR, MAX_FIELD, header, readable};
use aftercommit_core::{FailureClass, HeaderValue, Message, MessageId, Origin, origin};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// What is known of a dead letter beside its message: small, however large that is. Fields are `None` where the letter does
/// not say: few of them fit beside a very large message, and somebody else may have put it there.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Letter {
    /// The id by which the consumer knows the message. `None`: it has none that can be used.
    pub message_id: Option<MessageId>,
    /// What kind of event it is.
    pub event_type: Option<String>,
    /// The entity that the event speaks of.
    pub aggregate_id: Option<String>,
    /// Why it was given up.
    pub class: Option<FailureClass>,
    /// The last error.
    pub error: Option<String>,
    /// How many attempts failed.
    pub attempts: Option<i64>,
    /// When the first attempt failed, by the database's clock.
    pub first_failed_at: Option<OffsetDateTime>,
    /// When the last attempt failed.
    pub last_failed_at: Option<OffsetDateTime>,
    /// When it happened, as the producer says.
    pub occurred_at: Option<OffsetDateTime>,
    /// Who gave up.
    pub consumer: Option<String>,
    /// Where the message was found when it failed first.
    pub origin: Option<Origin>,
    /// Fields that commanded the broker, which are not sent again.
    pub commands: Option<String>,
    /// What identifies the letter among the others, where the product has that.
    pub position: Option<String>,
    /// The bytes of the body. `None`: there is no body, which is not the same as an empty one.
    pub size: Option<usize>,
}

const CLASSES: [FailureClass; 5] = [
    FailureClass::Transient,
    FailureClass::Poison,
    FailureClass::Invariant,
    FailureClass::Crash,
    FailureClass::Infrastructure,
];

impl Letter {
    /// Reads what a message from the dead letters says of itself.
    #[must_use]
    pub fn of(message: &Message) -> Self {
        let text = |name| message.headers.get(name).and_then(HeaderValue::as_str);
        let field = |name| text(name).map(|text| readable(text, MAX_FIELD));
        let time = |name| text(name).and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
        let of_message = |field: &Option<String>| field.as_deref().map(|text| readable(text, MAX_FIELD));
        let number = |value: &HeaderValue| value.as_i64().or_else(|| value.as_str()?.parse().ok());
        Self {
            message_id: message_id(message),
            event_type: of_message(&message.event_type).or_else(|| field(header::EVENT_TYPE)),
            aggregate_id: of_message(&message.aggregate_id).or_else(|| field(header::AGGREGATE_ID)),
            class: text(header::CLASS)
                .and_then(|text| CLASSES.into_iter().find(|class| class.as_str() == text)),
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

/// What the letter notes is a readable copy of the id. Where the message's own id reads the same, that one is exact.
fn message_id(message: &Message) -> Option<MessageId> {
    let text = |name| message.headers.get(name).and_then(HeaderValue::as_str);
    let own = message.id.as_deref().and_then(|id| std::str::from_utf8(id).ok());
    let id = match (text(header::MESSAGE_ID), text(header::CONSUMER)) {
        (Some(noted), _) => own.filter(|own| readable(own, MAX_FIELD) == noted).unwrap_or(noted),
        // It was given up for the lack of one.
        (None, Some(_)) => return None,
        (None, None) => own?,
    };
    MessageId::new(id).ok()
}

#[cfg(test)]
mod tests {
    use aftercommit_core::{ConsumerName, Destination, Diagnostics};

    use super::*;

    fn letter(message: &Message, id: Option<&str>) -> Letter {
        let consumer = ConsumerName::new("billing").unwrap();
        let mut diagnostics = Diagnostics::new(consumer, FailureClass::Invariant, "no such order");
        diagnostics.message_id = id.map(str::to_owned);
        diagnostics.first_failed_at = Some(OffsetDateTime::UNIX_EPOCH);
        Letter::of(&diagnostics.park(message, Destination::new("dead")).message)
    }

    #[test]
    fn it_reads_what_was_written() {
        let letter = letter(&Message::new("abc").with_type("order.created"), Some("a:7"));
        assert_eq!(letter.message_id.unwrap().as_str(), "a:7");
        assert_eq!(letter.event_type.as_deref(), Some("order.created"));
        assert_eq!((letter.class, letter.attempts), (Some(FailureClass::Invariant), Some(1)));
        assert_eq!(letter.error.as_deref(), Some("no such order"));
        assert_eq!(letter.first_failed_at, Some(OffsetDateTime::UNIX_EPOCH));
        assert_eq!((letter.last_failed_at, letter.size), (None, Some(3)));
    }

    #[test]
    fn an_id_is_exact_where_it_can_be() {
        let odd = "evt\n1";
        assert_eq!(letter(&Message::new("").with_id(odd), Some(odd)).message_id.unwrap().as_str(), odd);
        // The message has one, but another place was asked.
        assert_eq!(
            letter(&Message::new("").with_id("native"), Some("a:7")).message_id.unwrap().as_str(),
            "a:7"
        );
        assert_eq!(letter(&Message::new("").with_id("native"), None).message_id, None);
        let foreign = Letter::of(&Message::new("").with_id("evt-1"));
        assert_eq!(foreign.message_id.unwrap().as_str(), "evt-1");
        assert_eq!(Letter::of(&Message::default()).size, None);
    }
}
