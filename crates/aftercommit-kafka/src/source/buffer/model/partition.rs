use std::collections::BTreeMap;

use tokio::time::Instant;

/// What a message is to the shelf.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Of {
    /// Until the broker has confirmed that somebody may have it.
    Waiting,
    Ready,
    Held(Instant),
    Out,
    /// Nobody has it, and nobody gets it: until its partition ends it counts as open.
    Gone,
    Settled,
}

/// One assignment of a partition.
#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) serial: u64,
    pub(super) leaving: bool,
    pub(super) messages: BTreeMap<i64, Of>,
    pub(super) next: i64,
    pub(super) committed: i64,
    /// Below it messages were handed out before this assignment, for all that is known.
    pub(super) before: i64,
    /// Below it they may be handed out now.
    pub(super) granted: i64,
}

impl Account {
    pub(super) fn lowest_open(&self) -> Option<i64> {
        self.messages.iter().find(|(_, of)| **of != Of::Settled).map(|(offset, _)| *offset)
    }

    pub(super) fn position(&self) -> i64 {
        self.lowest_open().unwrap_or(self.next)
    }

    pub(super) fn open(&self) -> usize {
        self.messages.values().filter(|of| **of != Of::Settled).count()
    }

    pub(super) fn ahead(&self) -> usize {
        let above = self.lowest_open().map(|open| self.messages.range(open..));
        above.map_or(0, |above| above.filter(|(_, of)| **of == Of::Settled).count())
    }

    pub(super) fn grant(&mut self, granted: i64) {
        self.granted = granted;
        for (_, of) in self.messages.range_mut(..granted).filter(|(_, of)| **of == Of::Waiting) {
            *of = Of::Ready;
        }
    }

    pub(super) fn forget_what_lies_here(&mut self) {
        for of in self.messages.values_mut().filter(|of| matches!(of, Of::Waiting | Of::Ready | Of::Held(_)))
        {
            *of = Of::Gone;
        }
    }
}
