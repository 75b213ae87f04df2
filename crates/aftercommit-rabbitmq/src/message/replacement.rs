//! A copy that replaces its original in the same queue. Unlike a retry, it keeps the original's commands.
//!
//! `expiration` is set again. The broker would act on `CC` or `x-death` a second time and refuses another user's `user_id`, so
//! those travel in a header and are restored on receipt.

use aftercommit_core::driver::origin;
use aftercommit_core::{HeaderValue, Headers, Message};

use super::{is_command, own};

pub(super) const EXPIRATION: &str = "expiration";
pub(crate) const USER_ID: &str = "user_id";
/// The original's `user_id`, if the broker does not confirm that our own user published the copy.
const UNVERIFIED_USER_ID: &str = "unverified_user_id";
const DELIVERY_COUNT: &str = "x-delivery-count";

/// Creates the copy of a redelivered message. `publisher` becomes its `user_id` property, which the broker validates.
pub(crate) fn create(original: &Message, publisher: Option<&str>) -> Message {
    let mut copy = original.clone();
    // A copy of a copy carries its first origin already.
    if copy.headers.get(origin::header::DESTINATION).is_none() {
        origin::carry(&copy.origin, &mut copy.headers);
    }
    // The consumer counts crashes only for messages that it knows to be redelivered.
    copy.headers.set(own::REDELIVERED, HeaderValue::Bool(true));
    let mut carried = original.commands.clone();
    carried.retain(|name, _| !is_count(name) && name != EXPIRATION);
    copy.headers.set(own::COMMANDS, HeaderValue::Table(carried));
    copy.commands.retain(|name, _| name == EXPIRATION);
    if let Some(user) = publisher {
        copy.commands.set(USER_ID, user);
    }
    copy
}

/// A command that is published as a property. `None` unless the message comes from [`create`].
pub(super) fn property<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    message.headers.get(own::COMMANDS).and(message.commands.get(name))?.as_str()
}

/// Restores the original's commands. Any producer can write the header, so only our own `user` can vouch for a `user_id`.
pub(crate) fn restore(message: &mut Message, user: &str) {
    let Some(HeaderValue::Table(carried)) = message.headers.remove(own::COMMANDS) else { return };
    let commands: &mut Headers = &mut message.commands;
    let is_ours = commands.get(USER_ID).and_then(HeaderValue::as_str) == Some(user);
    for (name, value) in carried {
        match (name.as_str(), value.as_str()) {
            (USER_ID, Some(id)) if is_ours => commands.set(USER_ID, HeaderValue::ShortText(id.to_owned())),
            (USER_ID | UNVERIFIED_USER_ID, _) => commands.set(UNVERIFIED_USER_ID, value),
            (name, _) if is_command(name) && !is_count(name) && commands.get(name).is_none() => {
                commands.set(name, value)
            }
            _ => {}
        }
    }
}

fn is_count(name: &str) -> bool {
    matches!(name, DELIVERY_COUNT | "x-acquired-count")
}

/// The count that a quorum queue's limit applies to. RabbitMQ 4.3 adds `x-acquired-count`, which it does not limit.
pub(crate) fn delivery_count(message: &Message) -> i64 {
    message.commands.get(DELIVERY_COUNT).and_then(HeaderValue::as_i64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_id_is_restored_only_from_copies_by_the_same_user() {
        let mut original = Message::default();
        original.commands.set(USER_ID, "admin");
        for (publisher, expected) in [
            (Some("billing"), [Some("admin"), None]),
            (Some("other"), [Some("other"), Some("admin")]),
            (None, [None, Some("admin")]),
        ] {
            let mut copy = create(&original, publisher);
            restore(&mut copy, "billing");
            assert_eq!([USER_ID, UNVERIFIED_USER_ID].map(|name| copy.commands.get(name)?.as_str()), expected);
        }
    }

    #[test]
    fn acquired_count_does_not_count_against_the_limit() {
        let mut message = Message::default();
        message.commands.set("x-acquired-count", HeaderValue::U8(50));
        message.commands.set(DELIVERY_COUNT, HeaderValue::U8(3));
        assert_eq!(delivery_count(&message), 3);
    }
}
