use std::collections::BTreeMap;

use tokio::time::Instant;

/// A message's status in the buffer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Status {
    /// Waiting for its reservation to be confirmed.
    Waiting,
    Ready,
    Held(Instant),
    InFlight,
    /// Dropped unsettled. Occupies a slot until its assignment is revoked.
    Dropped,
    Settled,
}

/// One assignment of a partition.
#[derive(Debug, Default)]
pub(super) struct ModelPartition {
    pub(super) serial: u64,
    pub(super) revoked: bool,
    pub(super) messages: BTreeMap<i64, Status>,
    pub(super) next: i64,
    pub(super) committed: i64,
    /// Offsets below this may have been delivered before this assignment.
    pub(super) before: i64,
    /// Offsets below this may be delivered now.
    pub(super) granted: i64,
}

impl ModelPartition {
    pub(super) fn lowest_open(&self) -> Option<i64> {
        self.messages.iter().find(|(_, status)| **status != Status::Settled).map(|(offset, _)| *offset)
    }

    pub(super) fn position(&self) -> i64 {
        self.lowest_open().unwrap_or(self.next)
    }

    pub(super) fn open(&self) -> usize {
        let has_slot = |status: &&Status| match status {
            Status::Settled => false,
            Status::Dropped => !self.revoked,
            _ => true,
        };
        self.messages.values().filter(has_slot).count()
    }

    pub(super) fn ahead(&self) -> usize {
        let above = self.lowest_open().map(|open| self.messages.range(open..));
        above.map_or(0, |above| above.filter(|(_, status)| **status == Status::Settled).count())
    }

    pub(super) fn grant(&mut self, granted: i64) {
        self.granted = granted;
        for (_, status) in
            self.messages.range_mut(..granted).filter(|(_, status)| **status == Status::Waiting)
        {
            *status = Status::Ready;
        }
    }

    pub(super) fn drop_buffered(&mut self) {
        let is_buffered =
            |status: &&mut Status| matches!(status, Status::Waiting | Status::Ready | Status::Held(_));
        for status in self.messages.values_mut().filter(is_buffered) {
            *status = Status::Dropped;
        }
    }
}
