//! Reassembles chunked messages, which the client library delivers entry by entry.
//!
//! An incomplete message is never acknowledged, because a timeout does not prove that its producer has stopped. Chunks cannot
//! be published, because the library's messages have no fields for their metadata.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use aftercommit_core::SourceError;
use aftercommit_core::driver::budget::{Budget, Stored};
use parking_lot::Mutex;
use pulsar::consumer::Message;
use pulsar::proto::MessageMetadata;

use crate::entry_id::EntryId;

/// The maximum number of incomplete messages, and of settled ones whose resent chunks are recognised.
const MAX_TRACKED: usize = 1000;

/// What the chunks of one message have in common. The `uuid` is only the producer's name and sequence id, which a restarted
/// producer reuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChunkKey {
    uuid: String,
    publish_time: u64,
    count: usize,
    bytes: Option<i32>,
}

impl ChunkKey {
    /// Returns `None` for a whole message.
    pub(super) fn of(metadata: &MessageMetadata) -> Option<Self> {
        let count = usize::try_from(metadata.num_chunks_from_msg?).ok().filter(|count| *count > 1)?;
        let (publish_time, bytes) = (metadata.publish_time, metadata.total_chunk_msg_size);
        Some(Self { uuid: metadata.uuid().to_owned(), publish_time, count, bytes })
    }
}

/// The chunks that one session has received and not acknowledged.
#[derive(Debug, Default)]
pub(super) struct Chunks(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    incomplete: VecDeque<Incomplete>,
    /// All entries of each unsettled message, by its first entry.
    delivered: HashMap<EntryId, (ChunkKey, BTreeSet<EntryId>)>,
    settled: VecDeque<ChunkKey>,
    /// Chunks that arrived after their message was settled.
    duplicates: Vec<EntryId>,
}

#[derive(Debug)]
struct Incomplete {
    key: ChunkKey,
    /// By chunk id, because a Shared subscription can deliver them in any order.
    parts: BTreeMap<i32, Stored>,
    bytes: usize,
    /// Includes the chunks that the producer sent twice.
    entries: BTreeSet<EntryId>,
}

impl Chunks {
    /// Returns the whole message once its last missing chunk arrives, and an unchunked one immediately.
    ///
    /// The message gets the position of its first entry. That is acknowledged last, so it is the same in every redelivery.
    pub(super) fn assemble(
        &self,
        mut message: Message<Vec<u8>>,
        budget: &Budget,
    ) -> Result<Option<Message<Vec<u8>>>, SourceError> {
        let Some(key) = ChunkKey::of(message.metadata()) else { return Ok(Some(message)) };
        let (entry, index) = (EntryId::of(message.message_id()), message.metadata().chunk_id());
        let mut state = self.0.lock();
        let Some(mut found) = state.take_incomplete(key, entry, index) else { return Ok(None) };
        found.add(entry, index, std::mem::take(&mut message.payload.data), budget);
        if !found.is_complete() {
            // An evicted message stays unacknowledged, and `ChunkRecovery` reads it again.
            push_bounded(&mut state.incomplete, found);
            return Ok(None);
        }
        message.payload.data.reserve_exact(found.bytes);
        for part in found.parts.into_values() {
            message.payload.data.extend_from_slice(&part.load()?);
        }
        let first = found.entries.first().copied().unwrap_or(entry);
        (message.message_id.id.ledger_id, message.message_id.id.entry_id) = (first.ledger, first.entry);
        state.delivered.insert(first, (found.key, found.entries));
        Ok(Some(message))
    }

    /// Returns the entries to acknowledge, in order, now that the messages at these positions are settled.
    ///
    /// A message's first entry comes last. If the acknowledgements are interrupted, the broker then retains all its chunks.
    pub(super) fn settle(&self, positions: impl IntoIterator<Item = EntryId>) -> Vec<EntryId> {
        let mut state = self.0.lock();
        let mut all = std::mem::take(&mut state.duplicates);
        for position in positions {
            if let Some((key, entries)) = state.delivered.remove(&position) {
                all.extend(entries.into_iter().rev());
                push_bounded(&mut state.settled, key);
            } else {
                all.push(position);
            }
        }
        all
    }

    pub(super) fn has_incomplete(&self) -> bool {
        !self.0.lock().incomplete.is_empty()
    }

    pub(super) fn is_incomplete(&self, key: &ChunkKey) -> bool {
        self.0.lock().incomplete.iter().any(|message| message.key == *key)
    }

    /// Drops the incomplete messages before this entry, which another consumer has handled or the operator has skipped.
    pub(super) fn forget_before(&self, unacknowledged: EntryId) {
        self.0.lock().incomplete.retain(|message| message.entries.last() >= Some(&unacknowledged));
    }
}

impl State {
    /// Removes or starts the message that a chunk belongs to. Returns `None` if that message is already complete.
    fn take_incomplete(&mut self, key: ChunkKey, entry: EntryId, index: i32) -> Option<Incomplete> {
        if self.delivered.values().any(|(_, entries)| entries.contains(&entry)) {
            return None;
        }
        if let Some(at) = self.incomplete.iter().position(|message| message.key == key) {
            return self.incomplete.remove(at);
        }
        // A first chunk always starts a message: only the inbox can tell whether a whole message is a duplicate.
        if index > 0 {
            if let Some((_, entries)) = self.delivered.values_mut().find(|(known, _)| *known == key) {
                entries.insert(entry);
                return None;
            }
            if self.settled.contains(&key) {
                self.duplicates.push(entry);
                return None;
            }
        }
        Some(Incomplete { key, parts: BTreeMap::new(), bytes: 0, entries: BTreeSet::new() })
    }
}

impl Incomplete {
    fn add(&mut self, entry: EntryId, index: i32, data: Vec<u8>, budget: &Budget) {
        self.entries.insert(entry);
        self.parts.entry(index).or_insert_with(|| {
            self.bytes += data.len();
            budget.store(data.into())
        });
    }

    fn is_complete(&self) -> bool {
        self.parts.len() == self.key.count
            && self.key.bytes.is_none_or(|bytes| usize::try_from(bytes) == Ok(self.bytes))
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.len() == MAX_TRACKED {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests;
