//! Derives the position of a received message, which is also its id unless the producer set one.
//!
//! Neither of RocketMQ's own values identifies a record. A redelivery is a copy at another offset. The message id is shared
//! by a whole batch (<https://github.com/apache/rocketmq/issues/9416>), or is absent, and then the proxy substitutes the offset.

use std::collections::HashMap;

use aftercommit_core::dead_letter::order;
use aftercommit_core::{HeaderValue, Message};
use sha1::{Digest as _, Sha1};

use crate::client::{handle, proto};

/// Tracing agents can rewrite these when a producer resends a message.
const TRACING: [&str; 7] = ["b3", "baggage", "sw8", "sw8-correlation", "sw8-x", "traceparent", "tracestate"];
/// The minimum number of recent messages among which identical members of a batch are found.
const REMEMBERED: usize = 1024;

/// The position before numbering, the queue, and the times of sending and storing, which all members of a batch share.
type Member = (String, i32, [i64; 2]);

/// Assigns positions to the messages of one topic on one broker.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    /// The queue offsets at which each member was received.
    recent: HashMap<Member, Vec<i64>>,
    older: HashMap<Member, Vec<i64>>,
}

impl Positions {
    /// Returns `<message id or send time>-<digest>`, with `-2`, `-3` and so on for identical members of a batch. Inboxes store
    /// this form, so it must not change.
    pub(super) fn of(&mut self, system: &proto::SystemProperties, message: &Message) -> String {
        let id = &system.message_id;
        let is_orderly = handle::is_orderly(&system.receipt_handle);
        let is_substitute = handle::log_offset(&system.receipt_handle)
            .is_some_and(|offset| id.ends_with(&format!("{offset:016X}")));
        let times @ [sent, _] = [&system.born_timestamp, &system.store_timestamp]
            .map(|at| at.as_ref().map_or(0, proto::Time::millis));
        let position = match (is_substitute, is_orderly) {
            // An orderly group redelivers the record itself, so its offset is stable.
            (true, true) => return id.clone(),
            (true, false) => format!("{sent}-{}", digest(&sent.to_string(), system, message)),
            (false, _) => format!("{id}-{}", digest(id, system, message)),
        };
        // The broker can copy one record twice, and a gRPC client resends a message with its first send time.
        let is_copy = system.delivery_attempt > 1 && !is_orderly;
        let is_from_grpc_client = id.len() == 34 && id.starts_with("01");
        if is_copy || is_from_grpc_client {
            return position;
        }
        match self.number((position.clone(), system.queue_id, times), system.queue_offset) {
            1 => position,
            number => format!("{position}-{number}"),
        }
    }

    /// Counts from 1. A number never exceeds the count of identical members, so it cannot cause an additional effect.
    fn number(&mut self, member: Member, offset: i64) -> usize {
        if self.recent.len() >= REMEMBERED {
            self.older = std::mem::take(&mut self.recent);
        }
        let offsets = self
            .recent
            .entry(member)
            .or_insert_with_key(|member| self.older.remove(member).unwrap_or_default());
        if let Some(index) = offsets.iter().position(|known| *known == offset) {
            return index + 1;
        }
        offsets.push(offset);
        offsets.len()
    }
}

/// Covers what the producer wrote. The headers are sorted, and exclude the properties that a broker adds.
fn digest(prefix: &str, system: &proto::SystemProperties, message: &Message) -> String {
    let mut hasher = Sha1::new();
    let mut add = |part: Option<&[u8]>| {
        hasher.update(part.map_or(u64::MAX, |part| part.len() as u64).to_be_bytes());
        hasher.update(part.unwrap_or_default());
    };
    for text in [prefix, system.tag.as_deref().unwrap_or_default(), &system.keys.join(" ")] {
        add(Some(text.as_bytes()));
    }
    add(message.key.as_deref());
    add(message.body.as_deref());
    for (name, value) in
        message.headers.iter().filter(|(name, _)| !TRACING.contains(name) && *name != order::HEADER)
    {
        add(Some(name.as_bytes()));
        add(HeaderValue::as_bytes(value).as_deref());
    }
    hex::encode(&hasher.finalize()[..16])
}

#[cfg(test)]
mod tests;
