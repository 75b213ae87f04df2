use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::watch;

use crate::source::topics::Partition;

/// One assignment of one partition to this member. It ends once and for all; the next assignment of the
/// same partition is another one, so that a late settlement of this one reaches nothing.
#[derive(Debug)]
pub(crate) struct Assignment {
    partition: Partition,
    /// The partition is being taken from us: what runs may finish, nothing else shall begin.
    revoked: AtomicBool,
    ended: AtomicBool,
    /// Deliveries in somebody's hands.
    in_flight: AtomicUsize,
    progress: watch::Sender<Progress>,
}

/// How far the broker has confirmed, and whether it will confirm more.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The committed offset: every message below it is remembered as settled.
    committed: i64,
    /// How many commits the broker has answered.
    commits: u64,
    ended: bool,
}

impl Assignment {
    pub(crate) fn new(partition: Partition) -> Self {
        let progress = Progress { committed: i64::MIN, commits: 0, ended: false };
        Self {
            partition,
            revoked: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            progress: watch::Sender::new(progress),
        }
    }

    pub(crate) const fn partition(&self) -> Partition {
        self.partition
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.revoked.load(Ordering::Acquire)
    }

    pub(crate) fn is_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    pub(crate) fn revoke(&self) {
        self.revoked.store(true, Ordering::Release);
    }

    pub(crate) fn end(&self) {
        self.revoke();
        self.ended.store(true, Ordering::Release);
        self.progress.send_modify(|progress| progress.ended = true);
    }

    pub(crate) fn committed(&self) -> i64 {
        self.progress.borrow().committed
    }

    pub(crate) fn commit_count(&self) -> u64 {
        self.progress.borrow().commits
    }

    /// Reading begins here: committing this would say nothing.
    pub(crate) fn begin(&self, position: i64) {
        self.progress.send_modify(|progress| progress.committed = position);
    }

    /// The broker has answered that everything below this offset is settled.
    pub(crate) fn set_committed(&self, position: i64) {
        self.progress.send_modify(|progress| {
            progress.committed = position;
            progress.commits += 1;
        });
    }

    /// Waits until a commit covers the offset: `true`, or until none ever will: `false`.
    pub(crate) async fn covered(&self, offset: i64) -> bool {
        let mut progress = self.progress.subscribe();
        let reached = progress.wait_for(|progress| progress.committed > offset || progress.ended).await;
        reached.is_ok_and(|progress| progress.committed > offset)
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Acquire)
    }

    pub(crate) fn deliver(&self) {
        self.in_flight.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn finish_delivery(&self) {
        self.in_flight.fetch_sub(1, Ordering::AcqRel);
    }
}
