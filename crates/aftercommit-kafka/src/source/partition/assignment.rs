use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::watch;

use crate::source::topics::Partition;

/// One assignment of a partition to this member. A reassignment gets a new value, so late settlements of the old one
/// have no effect.
#[derive(Debug)]
pub(crate) struct Assignment {
    partition: Partition,
    /// Running handlers may finish, but no new ones may start.
    revoked: AtomicBool,
    ended: AtomicBool,
    in_flight: AtomicUsize,
    progress: watch::Sender<Progress>,
}

/// What the broker has confirmed, and whether more can follow.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// Every offset below this is committed.
    committed: i64,
    /// The number of confirmed commits.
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

    /// Sets the offset at which reading starts, which needs no commit.
    pub(crate) fn begin(&self, position: i64) {
        self.progress.send_modify(|progress| progress.committed = position);
    }

    /// Records a confirmed commit.
    pub(crate) fn set_committed(&self, position: i64) {
        self.progress.send_modify(|progress| {
            progress.committed = position;
            progress.commits += 1;
        });
    }

    /// Waits until a commit covers the offset (`true`) or the assignment ends without one (`false`).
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
