use std::sync::{Mutex, PoisonError};

use aftercommit_core::Signal;

/// What can keep a source from working.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aspect {
    /// The group: not joined yet, or rebalancing.
    Group,
    /// Start positions that are not committed yet.
    Start,
    /// Assigned partitions that cannot be fetched or decoded.
    Fetch,
    /// The connections to the brokers.
    Link,
    /// The topic is missing.
    Topic,
    /// An ACL keeps the member from joining the group or subscribing to the topic.
    Access,
    /// Where the group is in its partitions: the broker does not say.
    Position,
    /// The commits of offsets.
    Commit,
    /// The source itself: it ended.
    End,
}

const ASPECTS: usize = Aspect::End as usize + 1;

/// Why a source does not work, part by part; the signal shows the weightiest.
#[derive(Debug)]
pub(crate) struct SourceHealth {
    signal: Signal,
    reasons: Mutex<[Option<String>; ASPECTS]>,
}

impl SourceHealth {
    pub(crate) fn new(signal: Signal) -> Self {
        let health = Self { signal, reasons: Mutex::default() };
        health.set_down(Aspect::Group, "joining the group");
        health
    }

    pub(crate) fn set_down(&self, aspect: Aspect, reason: impl Into<String>) {
        self.set(aspect, Some(reason.into()));
    }

    pub(crate) fn set_up(&self, aspect: Aspect) {
        self.set(aspect, None);
    }

    pub(crate) fn set(&self, aspect: Aspect, reason: Option<String>) {
        let mut reasons = self.reasons.lock().unwrap_or_else(PoisonError::into_inner);
        let known = &mut reasons[aspect as usize];
        // It ends once, and what comes after that is not why.
        if aspect != Aspect::End || known.is_none() {
            *known = reason;
        }
        match reasons.iter().rev().flatten().next() {
            Some(reason) => self.signal.set_down(reason),
            None => self.signal.set_up(),
        }
    }
}
