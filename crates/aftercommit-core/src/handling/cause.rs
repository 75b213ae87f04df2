//! Ids that are the same whenever a consumer handles the same message.
//!
//! Other systems deduplicate by these ids across upgrades, so **neither the hashed parts nor the formats may ever change**.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::identity::{ConsumerName, MessageId};
use crate::message::Message;
use crate::publisher::Destination;

/// The bits of a UUID that follow its 48-bit timestamp.
const BITS_AFTER_TIME: u32 = 80;
const TIME_ORDERED_VERSION: u128 = 7;
const CUSTOM_VERSION: u128 = 8;

/// One call for one message, from which the ids of that call's events are derived.
#[derive(Debug)]
pub struct Cause {
    consumer: ConsumerName,
    id: MessageId,
    /// A message can have three calls, which count their events separately and must not produce the same ids.
    call: &'static str,
    /// The number of ids so far for each destination, type and aggregate, by their digest.
    ordinals: Mutex<BTreeMap<u128, u64>>,
}

impl Cause {
    /// For the call in the transaction that writes the inbox record. `consumer` is the name in that record.
    #[must_use]
    pub fn transaction(consumer: &ConsumerName, id: &MessageId) -> Self {
        Self { consumer: consumer.clone(), id: id.clone(), call: "transaction", ordinals: Mutex::default() }
    }

    /// For the call of a lease handler, which precedes that transaction.
    #[must_use]
    pub fn lease(consumer: &ConsumerName, id: &MessageId) -> Self {
        Self { call: "lease", ..Self::transaction(consumer, id) }
    }

    /// For the transaction that precedes the call of a lease handler.
    #[must_use]
    pub fn preparation(consumer: &ConsumerName, id: &MessageId) -> Self {
        Self { call: "preparation", ..Self::transaction(consumer, id) }
    }

    /// Returns the id of the call's next event with this destination, type and aggregate.
    ///
    /// It has the timestamp of the message's id, if that is a version 7 UUID. No other time is equal on every delivery: a message that
    /// a repeated handler has appended again has a new `occurred_at`.
    #[must_use]
    pub fn next_event_id(&self, destination: &Destination, event: &Message) -> MessageId {
        let kind = digest(&[
            destination.name.as_bytes(),
            destination.routing_key.as_bytes(),
            event.event_type.as_deref().unwrap_or_default().as_bytes(),
            event.aggregate_id.as_deref().unwrap_or_default().as_bytes(),
        ]);
        let ordinal = *self.ordinals.lock().entry(kind).and_modify(|count| *count += 1).or_insert(1);
        let bits = digest(&[
            self.call.as_bytes(),
            self.consumer.as_str().as_bytes(),
            self.id.as_str().as_bytes(),
            &kind.to_be_bytes(),
            &ordinal.to_be_bytes(),
        ]);
        match timestamp(self.id.as_str()) {
            Some(millis) => time_ordered(millis, bits),
            None => uuid(CUSTOM_VERSION, bits),
        }
    }
}

/// Returns the idempotency key of a consumer's message. It is a UUID, because some APIs accept no longer key.
#[must_use]
pub fn idempotency_key(consumer: &ConsumerName, id: &MessageId) -> MessageId {
    let bits = digest(&[b"idempotency key", consumer.as_str().as_bytes(), id.as_str().as_bytes()]);
    uuid(CUSTOM_VERSION, bits)
}

/// Returns a version 7 UUID with the current time and the low bits of `random`.
#[must_use]
pub fn new_event_id(random: u128) -> MessageId {
    let millis = crate::environment::now_utc().unix_timestamp_nanos() / 1_000_000;
    time_ordered(millis.unsigned_abs(), random)
}

/// The first 128 bits of the parts' SHA-256. Each part follows its length, so that different parts never give the same input.
fn digest(parts: &[&[u8]]) -> u128 {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let hash = hasher.finalize();
    u128::from_be_bytes(std::array::from_fn(|index| hash[index]))
}

/// Returns the milliseconds since 1970 of a version 7 UUID.
fn timestamp(id: &str) -> Option<u128> {
    let is_hyphenated = id.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    if !is_hyphenated {
        return None;
    }
    let bits = u128::from_str_radix(&id.replace('-', ""), 16).ok()?;
    let version = (bits >> 76) & 0xf;
    (version == TIME_ORDERED_VERSION).then_some(bits >> BITS_AFTER_TIME)
}

fn time_ordered(millis: u128, bits: u128) -> MessageId {
    let after_time = bits & ((1 << BITS_AFTER_TIME) - 1);
    uuid(TIME_ORDERED_VERSION, (millis << BITS_AFTER_TIME) | after_time)
}

/// Sets the version and the variant of RFC 9562.
fn uuid(version: u128, bits: u128) -> MessageId {
    let with_version = (bits & !(0xf << 76)) | (version << 76);
    let with_variant = (with_version & !(0b11 << 62)) | (0b10 << 62);
    MessageId::from_uuid(with_variant)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn cause(consumer: &str, id: &str) -> Cause {
        Cause::transaction(&ConsumerName::new(consumer).unwrap(), &MessageId::new(id).unwrap())
    }

    fn next(cause: &Cause, destination: &str, event_type: &str, aggregate: &str) -> String {
        let event = Message::default().with_type(event_type).with_aggregate_id(aggregate);
        cause.next_event_id(&Destination::new(destination), &event).to_string()
    }

    fn key(consumer: &str, id: &str) -> String {
        idempotency_key(&ConsumerName::new(consumer).unwrap(), &MessageId::new(id).unwrap()).to_string()
    }

    #[test]
    fn derived_ids_are_the_same_in_every_release() {
        assert_eq!(
            next(&cause("ledger", "order-1"), "orders", "paid", "1"),
            "1685d6ec-ab88-862f-be28-9a9e67654e16"
        );
        assert_eq!(key("ledger", "order-1"), "7622d937-6e6f-87d5-be55-650d921ee436");
    }

    #[test]
    fn every_part_changes_a_derived_id() {
        let first = cause("ledger", "1");
        let ids = [
            next(&first, "orders", "paid", "1"),
            next(&first, "orders", "paid", "1"),
            next(&Cause::lease(&first.consumer, &first.id), "orders", "paid", "1"),
            next(&cause("mail", "1"), "orders", "paid", "1"),
            next(&cause("ledger", "2"), "orders", "paid", "1"),
            next(&cause("ledger", "1"), "audit", "paid", "1"),
            next(&cause("ledger", "1"), "orders", "sent", "1"),
            next(&cause("ledger", "1"), "orders", "paid", "2"),
            key("a", "bc"),
            key("ab", "c"),
            key("b", "bc"),
        ];
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len());
    }

    #[test]
    fn other_events_do_not_change_a_derived_id() {
        let changed = cause("ledger", "1");
        let other = next(&changed, "orders", "paid", "2");
        let id = next(&changed, "orders", "paid", "1");
        assert_ne!(id, other);
        assert_eq!(id, next(&cause("ledger", "1"), "orders", "paid", "1"));
    }

    #[test]
    fn derived_id_has_the_timestamp_of_a_time_ordered_message_id() {
        let parent = new_event_id(u128::MAX).to_string();
        let child = next(&cause("ledger", &parent), "orders", "paid", "1");
        assert_eq!(child[..15], parent[..15]);
        assert_ne!(child, parent);
        assert!(timestamp(&child).is_some());
        assert_eq!(timestamp("0198c0de-0000-4000-8000-000000000000"), None);
        assert_eq!(timestamp("0198c0de-0000-7000-8000-0000000000é"), None);
    }
}
