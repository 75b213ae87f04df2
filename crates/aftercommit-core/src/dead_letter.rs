//! The diagnostic headers that a failed message carries to a retry tier or the dead-letter destination.

pub mod header;
pub mod order;
pub mod ordering_key;

use std::fmt::Write as _;

use bytes::Bytes;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::failure::FailureClass;
use crate::headers::{HeaderValue, Headers};
use crate::identity::{ConsumerName, MessageId, position};
use crate::message::{Message, Origin};
use crate::origin;
use crate::publisher::{Destination, Outgoing};

/// The prefix of aftercommit's headers. Existing ones are removed before new ones are written, so a message does not
/// grow with each hop.
pub const HEADER_PREFIX: &str = "aftercommit-";

/// The maximum length of a dead letter's error text, in bytes.
pub const MAX_ERROR: usize = 1024;
/// The maximum length of any other diagnostic header, in bytes.
pub const MAX_FIELD: usize = 512;

/// Why a message became a dead letter.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Diagnostics {
    /// The consumer that failed to handle the message.
    pub consumer: ConsumerName,
    /// The id used for deduplication. `None` if the message failed for lack of one.
    pub message_id: Option<String>,
    /// The id, if it is derived from the message's position. Written at every [`Detail`]: a copy without it would get
    /// another id, and could be applied as well as its original.
    pub position_id: Option<MessageId>,
    /// The event type that the handler saw. It may not be the message's own, as for a CloudEvent or after a converter.
    pub event_type: Option<String>,
    /// The key by which the consumer ordered the message. It is [recorded](ordering_key) unless it is the message's own.
    pub ordering_key: Option<Bytes>,
    /// The class of the failure.
    pub class: FailureClass,
    /// The last error. It is written with control characters escaped and truncated to [`MAX_ERROR`] bytes.
    pub error: String,
    /// How many attempts failed.
    pub attempts: u32,
    /// When the first attempt failed.
    pub first_failed_at: Option<OffsetDateTime>,
    /// When the last attempt failed.
    pub last_failed_at: Option<OffsetDateTime>,
    /// When the retry is due, if that is later than its return from the retry tier.
    pub not_before: Option<OffsetDateTime>,
    /// Whether that time is from [`Failure::retry_after`](crate::Failure::retry_after), rather than the delay of an early event.
    pub is_retry_after: bool,
    /// Which headers are written. Fewer are written if the message would otherwise be too large.
    pub detail: Detail,
}

/// Which diagnostic headers a dead letter carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Detail {
    /// All of them.
    #[default]
    Full,
    /// Only consumer, message id, ordering key, class, attempts and the time of the first failure, which a replay needs.
    Short,
    /// None, for when even the short set does not fit.
    Bare,
}

impl Detail {
    /// Returns the next smaller level.
    #[must_use]
    pub const fn less(self) -> Self {
        match self {
            Self::Full => Self::Short,
            Self::Short | Self::Bare => Self::Bare,
        }
    }
}

impl Diagnostics {
    /// Creates diagnostics for a message that failed once.
    #[must_use]
    pub fn new(consumer: ConsumerName, class: FailureClass, error: impl Into<String>) -> Self {
        Self {
            consumer,
            message_id: None,
            position_id: None,
            event_type: None,
            ordering_key: None,
            class,
            error: error.into(),
            attempts: 1,
            first_failed_at: None,
            last_failed_at: None,
            not_before: None,
            is_retry_after: false,
            detail: Detail::Full,
        }
    }

    /// Builds the dead letter for a message.
    ///
    /// Body, key, native properties and other headers are copied exactly. Earlier diagnostics are replaced.
    #[must_use]
    pub fn dead_letter(&self, message: &Message, to: Destination) -> Outgoing {
        let mut dead_letter = message.clone();
        remove_diagnostics(&mut dead_letter.headers);
        self.write(message, &mut dead_letter.headers);
        Outgoing::new(to, dead_letter)
    }

    /// Like [`dead_letter`](Self::dead_letter), for a message that will be retried.
    #[must_use]
    pub fn mark(&self, message: &Message) -> Message {
        self.dead_letter(message, Destination::default()).message
    }

    fn write(&self, message: &Message, headers: &mut Headers) {
        set_text(headers, position::HEADER, self.position_id.as_ref().map(MessageId::as_str));
        if self.detail == Detail::Bare {
            return;
        }
        headers.set(header::CONSUMER, self.consumer.as_str());
        headers.set(header::CLASS, self.class.as_str());
        headers.set(header::ATTEMPTS, i64::from(self.attempts));
        set_text(headers, header::MESSAGE_ID, self.message_id.as_deref());
        if let Some(key) = self.ordering_key.as_ref().filter(|_| self.ordering_key != message.key) {
            ordering_key::record(headers, key);
        }
        set_time(headers, header::FIRST_FAILED_AT, self.first_failed_at);
        set_time(headers, header::NOT_BEFORE, self.not_before);
        set_text(headers, header::RETRY_AFTER, self.is_retry_after.then_some("true"));
        if self.detail == Detail::Full {
            self.write_rest(message, headers);
        }
    }

    fn write_rest(&self, message: &Message, headers: &mut Headers) {
        let Origin { destination, routing_key, position } =
            origin::recorded(&message.headers).unwrap_or_else(|| message.origin.clone());
        headers.set(header::ERROR, readable(&self.error, MAX_ERROR));
        headers.set(header::DESTINATION, readable(&destination, MAX_FIELD));
        let commands = (!message.commands.is_empty()).then(|| as_text(&message.commands));
        for (name, value) in [
            (header::EVENT_TYPE, self.event_type.as_deref().or(message.event_type.as_deref())),
            (header::AGGREGATE_ID, message.aggregate_id.as_deref()),
            (header::ROUTING_KEY, routing_key.as_deref()),
            (header::POSITION, position.as_deref()),
            (header::COMMANDS, commands.as_deref()),
        ] {
            set_text(headers, name, value);
        }
        set_time(headers, header::LAST_FAILED_AT, self.last_failed_at);
    }
}

/// Removes aftercommit's headers, except the one that identifies the message.
pub fn remove_diagnostics(headers: &mut Headers) {
    headers.retain(|name, _| !name.starts_with(HEADER_PREFIX) || name == position::HEADER);
}

fn set_text(headers: &mut Headers, name: &str, value: Option<&str>) {
    if let Some(value) = value {
        headers.set(name, readable(value, MAX_FIELD));
    }
}

fn set_time(headers: &mut Headers, name: &str, at: Option<OffsetDateTime>) {
    if let Some(text) = at.and_then(|at| at.format(&Rfc3339).ok()) {
        headers.set(name, text);
    }
}

/// Sanitises text for any broker or database: escapes control characters and truncates to `max` bytes, at a character
/// boundary and ending with `…`.
#[must_use]
pub fn readable(text: &str, max: usize) -> String {
    const MARK: &str = "…";
    let mut out = String::new();
    let mut safe = 0;
    for c in text.chars() {
        if c.is_control() {
            let _ = write!(out, "{}", c.escape_default());
        } else {
            out.push(c);
        }
        if out.len() > max {
            out.truncate(safe);
            out.push_str(MARK);
            return out;
        }
        if out.len() + MARK.len() <= max {
            safe = out.len();
        }
    }
    out
}

fn as_text(headers: &Headers) -> String {
    let mut text = String::new();
    for (name, value) in headers.iter() {
        if !text.is_empty() {
            text.push_str("; ");
        }
        text.push_str(name);
        text.push('=');
        value_text(value, &mut text);
        // The result is truncated anyway, so stop early.
        if text.len() > 2 * MAX_FIELD {
            break;
        }
    }
    text
}

fn value_text(value: &HeaderValue, out: &mut String) {
    let written = match value {
        HeaderValue::List(values) => {
            let _ = write!(out, "[{} values] ", values.len());
            if let Some(first) = values.first() {
                value_text(first, out);
            }
            Ok(())
        }
        HeaderValue::Table(table) => table.iter().try_for_each(|(name, value)| {
            write!(out, "{name}:")?;
            value_text(value, out);
            out.push(' ');
            Ok(())
        }),
        other => match (other.as_str(), other.as_i64()) {
            (Some(text), _) => write!(out, "{text}"),
            (None, Some(number)) => write!(out, "{number}"),
            (None, None) => write!(out, "{other:?}"),
        },
    };
    // Writing to a String does not fail.
    let _ = written;
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn diagnostics(error: &str) -> Diagnostics {
        Diagnostics::new(ConsumerName::new("billing").unwrap(), FailureClass::Poison, error)
    }

    #[test]
    fn dead_letter_keeps_the_message_and_has_one_set_of_diagnostics() {
        let mut message = Message::new(&b"\x00\xff"[..]).with_id("evt-1").with_key("k");
        message.headers.append("foreign", HeaderValue::U16(7));
        message.headers.append("aftercommit-last-error", "from an earlier hop");
        message.headers.append("aftercommit-forged", "x");
        message.commands.append("x-death", "orders");
        let dead_letter = diagnostics("broken\0json").dead_letter(&message, Destination::new("dead"));
        let headers = &dead_letter.message.headers;
        assert_eq!(dead_letter.message.body, message.body);
        assert_eq!(dead_letter.message.key, message.key);
        assert_eq!(headers.get("foreign"), Some(&HeaderValue::U16(7)));
        assert_eq!(headers.get("aftercommit-forged"), None);
        assert_eq!(headers.get(header::ERROR).and_then(HeaderValue::as_str), Some("broken\\u{0}json"));
        assert_eq!(headers.get(header::COMMANDS).and_then(HeaderValue::as_str), Some("x-death=orders"));
        assert_eq!(headers.iter().filter(|(name, _)| *name == header::ERROR).count(), 1);

        let mut redelivered = dead_letter.message.clone();
        redelivered.origin.destination = "tier".to_owned();
        let second = diagnostics("second").dead_letter(&redelivered, Destination::new("dead"));
        assert_eq!(second.message.headers.get(header::DESTINATION), headers.get(header::DESTINATION));
        assert_eq!(second.message.headers.len(), headers.len(), "headers must not grow with each hop");
    }

    #[test]
    fn each_detail_level_writes_fewer_headers() {
        let message = Message::new("x").with_id("evt-1").with_type("order.created");
        let mut diagnostics = diagnostics("broken");
        let mut sizes = Vec::new();
        for _ in 0..3 {
            let dead_letter = diagnostics.dead_letter(&message, Destination::new("dead")).message;
            sizes.push(dead_letter.headers.len());
            diagnostics.detail = diagnostics.detail.less();
        }
        assert!(sizes[0] > sizes[1] && sizes[1] > 0 && sizes[2] == 0, "{sizes:?}");
    }

    proptest! {
        #[test]
        fn readable_is_bounded_and_has_no_controls(text in ".{0,400}|[\\x00-\\x1f]{0,100}", max in 8usize..200) {
            let out = readable(&text, max);
            prop_assert!(out.len() <= max);
            prop_assert!(!out.chars().any(char::is_control));
            if !text.chars().any(char::is_control) && text.len() <= max {
                prop_assert_eq!(out, text);
            }
        }
    }
}
