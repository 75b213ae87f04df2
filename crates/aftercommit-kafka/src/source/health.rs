use std::sync::{Mutex, PoisonError};

use aftercommit_core::Signal;

/// What can keep a source from working.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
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
    Place,
    /// The commits of offsets.
    Commit,
    /// The source itself: it ended.
    End,
}

const PARTS: usize = Part::End as usize + 1;

/// Why a source does not work, part by part; the signal shows the weightiest.
#[derive(Debug)]
pub(crate) struct Condition {
    signal: Signal,
    reasons: Mutex<[Option<String>; PARTS]>,
}

impl Condition {
    pub(crate) fn new(signal: Signal) -> Self {
        let condition = Self { signal, reasons: Mutex::default() };
        condition.set_down(Part::Group, "joining the group");
        condition
    }

    pub(crate) fn set_down(&self, part: Part, reason: impl Into<String>) {
        self.set(part, Some(reason.into()));
    }

    pub(crate) fn set_up(&self, part: Part) {
        self.set(part, None);
    }

    fn set(&self, part: Part, reason: Option<String>) {
        let mut reasons = self.reasons.lock().unwrap_or_else(PoisonError::into_inner);
        let known = &mut reasons[part as usize];
        // It ends once, and what comes after that is not why.
        if part != Part::End || known.is_none() {
            *known = reason;
        }
        match reasons.iter().rev().flatten().next() {
            Some(reason) => self.signal.set_down(reason),
            None => self.signal.set_up(),
        }
    }
}
