//! A partition of a queue. A queue that is not partitioned has one.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::server::queue::Position;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PartitionId {
    /// The delay of its retry tier. A retry keeps its partition when it becomes due and moves to the source's queue,
    /// because each tier has its own offsets.
    pub(crate) tier: Option<Duration>,
    pub(crate) number: u16,
}

#[derive(Debug, Default)]
pub(crate) struct Partition {
    /// All of its messages.
    pub(crate) remaining: BTreeSet<Position>,
    pub(crate) ready: BTreeSet<Position>,
    /// Acknowledged behind an unsettled message.
    pub(crate) staged: BTreeSet<Position>,
    /// The number of messages removed so far, which is the committed offset.
    pub(crate) committed: u64,
}

impl Partition {
    /// Stages an acknowledgement, and returns the messages that the committed offset can now pass.
    pub(crate) fn stage(&mut self, position: Position) -> Vec<Position> {
        self.staged.insert(position);
        self.remaining.iter().copied().take_while(|position| self.staged.contains(position)).collect()
    }

    pub(crate) fn remove(&mut self, position: Position) {
        self.ready.remove(&position);
        self.staged.remove(&position);
        self.committed += u64::from(self.remaining.remove(&position));
    }
}

/// Selects one of `count` partitions. The standard library's hash may change between Rust releases, so this is FNV-1a.
pub(crate) fn number_for(key: &[u8], count: u16) -> u16 {
    let hash =
        key.iter().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    (hash ^ (hash >> 16)) as u16 % count
}
