use aftercommit_core::Signal;
use parking_lot::Mutex;

/// The reasons for which a source can be unready, in ascending priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aspect {
    /// The member has not joined yet, or the group is rebalancing.
    Group,
    /// The coordinator refuses the member.
    Join,
    /// Start positions that are not committed yet.
    Start,
    /// Assigned partitions that cannot be fetched or decoded.
    Fetch,
    /// No broker is connected.
    Link,
    /// The topic is missing.
    Topic,
    /// An ACL keeps the member from joining the group or subscribing to the topic.
    Access,
    /// The group's committed offsets cannot be fetched.
    Position,
    /// Offset commits fail.
    Commit,
    /// The source has stopped.
    End,
}

const ASPECTS: usize = Aspect::End as usize + 1;

/// Keeps one reason per [`Aspect`], and reports the one with the highest priority.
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

    pub(crate) fn reason(&self, aspect: Aspect) -> Option<String> {
        self.reasons.lock()[aspect as usize].clone()
    }

    pub(crate) fn set_up(&self, aspect: Aspect) {
        self.set(aspect, None);
    }

    pub(crate) fn set(&self, aspect: Aspect, reason: Option<String>) {
        let mut reasons = self.reasons.lock();
        let known = &mut reasons[aspect as usize];
        // The first reason for stopping is the cause; later ones are consequences.
        if aspect != Aspect::End || known.is_none() {
            *known = reason;
        }
        match reasons.iter().rev().flatten().next() {
            Some(reason) => self.signal.set_down(reason),
            None => self.signal.set_up(),
        }
    }
}
