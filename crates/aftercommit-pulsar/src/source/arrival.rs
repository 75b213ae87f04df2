//! Converts the client library's messages for the buffer.

use std::time::Duration;

use aftercommit_core::Redelivered;
use pulsar::consumer::Message;
use tokio::time::Instant;

use super::entries::Member;
use crate::entry_id::EntryId;
use crate::message::{Origins, clock};

/// A message received from the broker.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) member: Member,
    /// How many messages its entry has.
    pub(super) size: u32,
    pub(super) message: aftercommit_core::Message,
    /// The earliest delivery time, if the producer set one.
    pub(super) due: Option<Instant>,
    pub(super) redelivered: Redelivered,
}

impl Arrival {
    pub(super) fn new(origins: &Origins, message: Message<Vec<u8>>, redelivered: Redelivered) -> Self {
        Self {
            member: member(&message),
            size: size(&message),
            due: message.metadata().deliver_at_time.and_then(due),
            redelivered,
            message: origins.incoming(&message.message_id.id, message.payload),
        }
    }
}

pub(super) fn member(message: &Message<Vec<u8>>) -> Member {
    let id = message.message_id();
    let index = id.batch_index.and_then(|index| u32::try_from(index).ok()).unwrap_or(0);
    Member { entry: EntryId::of(id), index }
}

/// How many messages its entry has.
pub(super) fn size(message: &Message<Vec<u8>>) -> u32 {
    message.message_id.batch_size.and_then(|size| u32::try_from(size).ok()).unwrap_or(1)
}

/// When a delayed message is due, by the local clock. The broker enforces the delay only on some subscription types,
/// never within a batch, and can deliver up to a second early.
fn due(deliver_at_time: i64) -> Option<Instant> {
    let left = u64::try_from(deliver_at_time.saturating_sub(clock::now())).ok()?;
    Instant::now().checked_add(Duration::from_millis(left))
}
