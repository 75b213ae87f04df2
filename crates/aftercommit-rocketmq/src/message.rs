//! Converts to and from RocketMQ messages. `docs/reference/rocketmq.md` lists the mapping.

mod compression;
mod identity;
mod incoming;
mod outgoing;
mod packing;
mod properties;
#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime};

use aftercommit_core::Message;
use rand::RngExt as _;

pub(crate) use identity::Positions;
pub(crate) use incoming::{Incoming, incoming};
pub(crate) use outgoing::{MAX_BODY, Unsendable, check_body_size, outgoing};

/// Internal properties, written by the publisher and hidden from handlers by the source.
mod own {
    /// `absent` or `empty`. The proxy refuses an empty body, so one byte is sent in its place.
    pub(super) const BODY: &str = "aftercommit-body";
    /// The ordering key, unless it is the message group.
    pub(super) const KEY: &str = "aftercommit-key";
    /// `absent`: the message was published without an id, so none is derived for it.
    pub(super) const ID: &str = "aftercommit-id";
    /// The index keys, if the proxy would refuse one of them.
    pub(super) const KEYS: &str = "aftercommit-keys";
    /// RocketMQ's id for the original of a delayed copy.
    pub(super) const NATIVE_ID: &str = "aftercommit-native-id";
    /// The body contains the properties and keys as well.
    pub(super) const PACKED: &str = "aftercommit-packed";
    /// The message is a copy of one that was delivered before. Only earlier releases wrote it.
    pub(super) const REDELIVERED: &str = "aftercommit-redelivered";

    pub(super) const ALL: [&str; 7] = [BODY, KEY, ID, KEYS, NATIVE_ID, PACKED, REDELIVERED];
}

/// The names of RocketMQ's system properties in `Message::native`.
mod native {
    pub(super) const CONTENT_TYPE: &str = "content_type";
    /// RocketMQ's own id. Its presence marks a message that was received from RocketMQ.
    pub(super) const MESSAGE_ID: &str = "message_id";
    /// The index keys, separated by spaces.
    pub(super) const KEYS: &str = "keys";
    /// Milliseconds since the Unix epoch.
    pub(super) const BORN_TIMESTAMP: &str = "born_timestamp";
    pub(super) const BORN_HOST: &str = "born_host";
    pub(super) const TRACE_CONTEXT: &str = "trace_context";
    /// `true` if the body arrived compressed, and must be compressed again to fit the size limit. `false` if it could
    /// not be decompressed, and is sent as it is.
    pub(super) const DECOMPRESSED: &str = "decompressed";
    /// The earliest delivery time, in milliseconds since the Unix epoch. Only sent.
    pub(super) const DELIVERY_TIMESTAMP: &str = "delivery_timestamp";
}

/// The message group of messages without a key, because a FIFO topic requires one.
const KEYLESS_GROUP: &str = "aftercommit-keyless";

/// The property for the content type, as in the CloudEvents Kafka binding.
const CONTENT_TYPE: &str = "content-type";

/// The proxy's default limit for a delay, less a minute for differences between clocks.
pub(crate) const MAX_DELAY: Duration = Duration::from_mins(24 * 60 - 1);
/// The broker rounds delivery times down to this precision.
const TIMER_PRECISION: Duration = Duration::from_secs(1);

/// Makes a message acceptable to a DELAY topic. A delay gets up to 10% jitter, so that messages that failed together
/// do not return together.
pub(crate) fn delayed(mut message: Message, after: Duration) -> Message {
    let at = if after.is_zero() {
        // In the past by any clock.
        1
    } else {
        let jitter = rand::rng().random_range(1.0..=1.1);
        now_millis() + millis((after.min(MAX_DELAY).mul_f64(jitter) + TIMER_PRECISION).min(MAX_DELAY))
    };
    message.native.set(native::DELIVERY_TIMESTAMP, at);
    message
}

fn now_millis() -> i64 {
    millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
