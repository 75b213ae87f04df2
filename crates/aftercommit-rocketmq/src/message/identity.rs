//! Derives the position of a received message, which is also its id unless the producer set one.
//!
//! Neither of RocketMQ's own values identifies a record. A redelivery is a copy at another offset. The message id is shared
//! by a whole batch (<https://github.com/apache/rocketmq/issues/9416>), or is absent, and then the proxy substitutes the offset.

use std::collections::HashMap;

use aftercommit_core::driver::dead_letter::order;
use aftercommit_core::driver::identity::batch_member::{BatchMember, Identical};
use aftercommit_core::{HeaderValue, Message};
use sha1::{Digest as _, Sha1};

use crate::client::{handle, proto};

/// Tracing agents can rewrite these when a producer resends a message.
const TRACING: [&str; 7] = ["b3", "baggage", "sw8", "sw8-correlation", "sw8-x", "traceparent", "tracestate"];
/// The minimum number of recent messages among which identical members of a batch are found.
const REMEMBERED: usize = 1024;

/// What all members of a batch share, besides their message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sending {
    queue: i32,
    sent: i64,
    storage: Storage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    /// The producer's record, with its store time.
    Original(i64),
    /// The broker's copy for a redelivery, with its delivery attempt. Each is stored at a time of its own.
    Copy(i32),
}

/// What [`Positions::members`] needs to know about a received record.
#[derive(Debug)]
pub(crate) struct Sighting {
    sending: Sending,
    /// `None` for a member of a batch without ids.
    id: Option<String>,
    /// `None` if the record cannot share its position with another event.
    pub(super) member: Option<BatchMember>,
}

/// Assigns positions to the messages of one topic on one broker.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    /// For each position before numbering, the records that had it, with their queue offsets.
    recent: HashMap<String, Vec<(Sending, i64)>>,
    older: HashMap<String, Vec<(Sending, i64)>>,
    /// Whether a batch was received. A single record with an id may then be a part of another.
    has_batches: bool,
}

impl Positions {
    /// Returns `<message id or send time>-<digest>`, with `-2`, `-3` and so on for identical members of a batch. Inboxes store
    /// this form, so it must not change.
    pub(super) fn of(&mut self, system: &proto::SystemProperties, message: &Message) -> (String, Sighting) {
        let (id, queue, offset) = (&system.message_id, system.queue_id, system.queue_offset);
        let is_orderly = handle::is_orderly(&system.receipt_handle);
        let is_substitute = handle::log_offset(&system.receipt_handle)
            .is_some_and(|offset| id.ends_with(&format!("{offset:016X}")));
        let [sent, stored] = [&system.born_timestamp, &system.store_timestamp]
            .map(|at| at.as_ref().map_or(0, proto::Time::millis));
        let is_copy = system.delivery_attempt > 1 && !is_orderly;
        let storage =
            if is_copy { Storage::Copy(system.delivery_attempt) } else { Storage::Original(stored) };
        let sending = Sending { queue, sent, storage };
        let mut sighting = Sighting { sending, id: (!is_substitute).then(|| id.clone()), member: None };
        let position = match (is_substitute, is_orderly) {
            // An orderly group redelivers the record itself, so its offset is stable.
            (true, true) => return (id.clone(), sighting),
            (true, false) => format!("{sent}-{}", digest(&sent.to_string(), system, message)),
            (false, _) => format!("{id}-{}", digest(id, system, message)),
        };
        // A gRPC client gives each message its own id, and resends it with its first send time.
        if id.len() == 34 && id.starts_with("01") {
            return (position, sighting);
        }
        let records = self.records(&position);
        if !records.contains(&(sending, offset)) {
            records.push((sending, offset));
        }
        // A number never exceeds the count of identical members, so it cannot cause an additional effect.
        let earlier =
            records.iter().filter(|(other, _)| *other == sending).take_while(|(_, at)| *at != offset).count();
        let unique = format!("{position}-at-{queue}-{offset}-{stored}");
        let batch = format!("{}-{sent}", sighting.id.as_deref().unwrap_or_default());
        sighting.member = Some(BatchMember::new(
            position.clone(),
            unique,
            batch,
            is_copy.then_some(system.delivery_attempt),
        ));
        // The broker can copy one record twice.
        (if earlier == 0 || is_copy { position } else { format!("{position}-{}", earlier + 1) }, sighting)
    }

    fn records(&mut self, position: &str) -> &mut Vec<(Sending, i64)> {
        if self.recent.len() >= REMEMBERED {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent
            .entry(position.to_owned())
            .or_insert_with(|| self.older.remove(position).unwrap_or_default())
    }

    /// Describes the records of one poll, which lists those of each queue together and in order.
    pub(crate) fn members(&mut self, poll: &[&Sighting]) -> Vec<Option<BatchMember>> {
        let batches = Vec::from_iter(poll.chunk_by(|a, b| (a.sending, &a.id) == (b.sending, &b.id)));
        self.has_batches |= batches.iter().any(|batch| batch.len() > 1 && batch[0].member.is_some());
        let mut members = Vec::with_capacity(poll.len());
        for (index, batch) in batches.iter().enumerate() {
            let is_in_same_queue = |other: Option<usize>| {
                let other = other.and_then(|other| batches.get(other)).map(|other| other[0].sending);
                other.is_some_and(|other| {
                    other.queue == batch[0].sending.queue && matches!(other.storage, Storage::Original(_))
                })
            };
            // A poll can end anywhere, even in a batch that the broker is still indexing.
            let is_whole =
                [index.checked_sub(1), Some(index), Some(index + 1)].into_iter().all(is_in_same_queue);
            let may_be_divided = (self.has_batches || batch[0].id.is_none()) && !is_whole;
            members.extend(batch.iter().map(|sighting| {
                let mut member = sighting.member.clone()?;
                if self.count(&member.shared_position, sighting.sending) > 1 {
                    member.identical = Identical::Seen;
                } else if may_be_divided {
                    member.identical = Identical::Possible;
                }
                Some(member)
            }));
        }
        members
    }

    fn count(&self, position: &str, sending: Sending) -> usize {
        let records = self.recent.get(position).or_else(|| self.older.get(position));
        records.into_iter().flatten().filter(|(other, _)| *other == sending).count()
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
