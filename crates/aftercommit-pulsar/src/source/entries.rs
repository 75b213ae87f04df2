//! Which members of a producer's batches are settled. The broker takes the acknowledgement of a whole entry only.

use std::collections::HashMap;

/// What a producer sent at once: one message, or a batch. Within one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EntryId {
    pub(crate) ledger: u64,
    pub(crate) entry: u64,
}

/// One message of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Member {
    pub(crate) entry: EntryId,
    pub(crate) index: u32,
}

/// What a settled member means for its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settling {
    /// Others of it are open: the broker must not hear of it yet.
    Open,
    /// All are settled. The entry had so many.
    Complete(u32),
    /// This member is not out.
    Unknown,
}

/// The entries of one subscription's generation of which a member is open.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    open: HashMap<EntryId, Entry>,
}

#[derive(Debug)]
struct Entry {
    size: u32,
    arrived: BitSet,
    settled: BitSet,
}

impl Entries {
    /// A member came, of an entry of this size. `false`: it is known already, in hand or settled, and must not be handed
    /// out a second time.
    pub(crate) fn arrive(&mut self, member: Member, size: u32) -> bool {
        let entry = self.open.entry(member.entry).or_insert_with(|| Entry {
            size,
            arrived: BitSet::default(),
            settled: BitSet::default(),
        });
        entry.size = entry.size.max(size).max(member.index.saturating_add(1));
        entry.arrived.set(member.index)
    }

    /// How many entries have arrived completely and are not completely settled.
    pub(crate) fn arrived(&self) -> usize {
        self.open.values().filter(|entry| entry.arrived.count == entry.size).count()
    }

    /// A member that came is done with.
    pub(crate) fn settle(&mut self, member: Member) -> Settling {
        let Some(entry) = self.open.get_mut(&member.entry) else { return Settling::Unknown };
        if !entry.arrived.has(member.index) || !entry.settled.set(member.index) {
            return Settling::Unknown;
        }
        if entry.settled.count < entry.size {
            return Settling::Open;
        }
        let size = entry.size;
        self.open.remove(&member.entry);
        Settling::Complete(size)
    }
}

/// A set of small numbers.
#[derive(Debug, Default)]
struct BitSet {
    words: Vec<u64>,
    count: u32,
}

impl BitSet {
    /// Whether it was not in it.
    fn set(&mut self, index: u32) -> bool {
        let (word, bit) = locate(index);
        if self.words.len() <= word {
            self.words.resize(word + 1, 0);
        }
        let is_new = self.words[word] & bit == 0;
        self.words[word] |= bit;
        self.count += u32::from(is_new);
        is_new
    }

    fn has(&self, index: u32) -> bool {
        let (word, bit) = locate(index);
        self.words.get(word).is_some_and(|word| word & bit != 0)
    }
}

const fn locate(index: u32) -> (usize, u64) {
    ((index / 64) as usize, 1 << (index % 64))
}

#[cfg(test)]
mod tests;
