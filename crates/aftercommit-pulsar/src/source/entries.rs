//! Tracks which members of a producer batch are settled, because only whole entries can be acknowledged.

use std::collections::HashMap;

use crate::entry_id::EntryId;

/// One message of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Member {
    pub(crate) entry: EntryId,
    pub(crate) index: u32,
}

/// The state of an entry after one of its members is settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settling {
    /// Other members are unsettled, so the entry must not be acknowledged yet.
    Open,
    /// All members are settled. Contains their number.
    Complete(u32),
    /// The member has not arrived, or is already settled.
    Unknown,
}

/// The entries of one generation that have unsettled members.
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
    /// Records a member of an entry with `size` members. Returns `false` for a duplicate, which must not be delivered
    /// again.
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

#[derive(Debug, Default)]
struct BitSet {
    words: Vec<u64>,
    count: u32,
}

impl BitSet {
    /// Returns whether the index was newly inserted.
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
