//! The server's view of one subscription: delivery tags, and unsettled and held messages.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use aftercommit_core::Signal;

use crate::server::activity::ClientId;
use crate::server::partition::PartitionId;
use crate::server::queue::Position;

/// Identifies one delivery. Tags restart with each epoch, as a real broker's do with each channel, so a stale acker's
/// tag may refer to another message.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    pub(crate) client: ClientId,
    pub(crate) subscriber: u64,
    pub(crate) epoch: u64,
    pub(crate) tag: u64,
    pub(crate) queue: String,
}

#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(crate) connection: u64,
    pub(crate) queue: String,
    pub(crate) prefetch: usize,
    pub(crate) epoch: u64,
    pub(crate) attached: bool,
    pub(crate) health: Signal,
    pub(crate) unsettled: BTreeMap<u64, Position>,
    /// By due time, and a rank that orders those due together.
    pub(crate) held: BTreeMap<(Duration, u64), Position>,
    pub(crate) staged: Vec<Position>,
    /// Buffered in the client but not delivered. Used only by `Broken::ClientBuffersAll`.
    pub(crate) buffered: VecDeque<Position>,
    /// The partition that it last received from.
    pub(crate) last_partition: PartitionId,
    next_tag: u64,
}

impl Subscriber {
    pub(crate) fn new(connection: u64, queue: String, prefetch: usize, health: Signal) -> Self {
        Self {
            connection,
            queue,
            prefetch,
            epoch: 0,
            attached: false,
            health,
            unsettled: BTreeMap::new(),
            held: BTreeMap::new(),
            staged: Vec::new(),
            buffered: VecDeque::new(),
            last_partition: PartitionId::default(),
            next_tag: 1,
        }
    }

    pub(crate) fn dispatch(&mut self, position: Position) -> u64 {
        let tag = self.next_tag;
        self.next_tag += 1;
        self.unsettled.insert(tag, position);
        tag
    }

    pub(crate) fn take_due(&mut self, now: Duration) -> Option<Position> {
        let &(due, _) = self.held.keys().next()?;
        if due > now {
            return None;
        }
        self.held.pop_first().map(|(_, position)| position)
    }

    /// Removes and returns the selected unsettled and held messages.
    pub(crate) fn revoke(&mut self, is_selected: impl Fn(Position) -> bool) -> Vec<Position> {
        let all = self.unsettled.values().chain(self.held.values());
        let revoked = all.copied().filter(|position| is_selected(*position)).collect();
        self.unsettled.retain(|_, position| !is_selected(*position));
        self.held.retain(|_, position| !is_selected(*position));
        revoked
    }

    /// Ends the epoch and returns its unsettled messages.
    pub(crate) fn end_epoch(&mut self) -> Vec<Position> {
        self.epoch += 1;
        self.next_tag = 1;
        let staged = std::mem::take(&mut self.staged);
        let buffered = std::mem::take(&mut self.buffered);
        let unsettled = std::mem::take(&mut self.unsettled).into_values();
        let held = std::mem::take(&mut self.held).into_values();
        unsettled.chain(held).chain(staged).chain(buffered).collect()
    }
}
