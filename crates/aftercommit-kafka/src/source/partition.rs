//! The state of a partition during one assignment.

pub(crate) mod assignment;
pub(super) mod offsets;
pub(super) mod reservation;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::budget::{Budget, Charge};
use aftercommit_core::{Message, Redelivered};
use tokio::time::Instant;

use assignment::Assignment;
use offsets::{Offsets, Settling};
use reservation::Reservation;

/// The broker expires a group's offsets for topics that it is not subscribed to (the retry tiers)
/// `offsets.retention.minutes` after their last commit, even if the group has members. They are therefore recommitted
/// periodically.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

/// A delivery with a key that is unsettled for this long may be waiting for an earlier one while lanes are idle.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The number and size of unsettled deliveries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) slots: usize,
    pub(crate) bytes: usize,
}

/// A fetched record, and the assignment that it came from.
#[derive(Debug)]
pub(crate) struct Item {
    message: Arc<Message>,
    offset: i64,
    assignment: Arc<Assignment>,
    redelivered: Redelivered,
    bytes: usize,
    _charge: Charge,
}

impl Item {
    pub(crate) const fn assignment(&self) -> &Arc<Assignment> {
        &self.assignment
    }

    pub(crate) const fn message(&self) -> &Arc<Message> {
        &self.message
    }

    pub(crate) const fn offset(&self) -> i64 {
        self.offset
    }

    /// Counts the item as in flight. Returns its redelivery hint, which is `Yes` from now on.
    pub(crate) fn deliver(&mut self) -> Redelivered {
        self.assignment.deliver();
        std::mem::replace(&mut self.redelivered, Redelivered::Yes)
    }
}

/// One partition's part of a commit.
#[derive(Clone, Debug)]
pub(crate) struct PendingCommit {
    pub(crate) assignment: Arc<Assignment>,
    pub(crate) position: i64,
    pub(crate) reserved: i64,
}

impl PendingCommit {
    /// Whether it moves the committed offset forward.
    pub(crate) fn advances_offset(&self) -> bool {
        self.position > self.assignment.committed()
    }
}

#[derive(Debug)]
pub(super) struct PartitionState {
    pub(super) assignment: Arc<Assignment>,
    pub(super) offsets: Offsets,
    unsettled_bytes: usize,
    /// The offset and stall deadline of each ordered delivery, from the lowest unsettled offset on.
    keyed: VecDeque<(i64, Instant)>,
    reservation: Reservation,
    /// Fetched records whose reservation the broker has not confirmed yet.
    waiting: VecDeque<Item>,
    /// The offset at which reading begins: the group's committed one, or one set by `skip_to`.
    pub(super) start_offset: Option<i64>,
    /// `start_offset` still has to be committed.
    pub(super) is_start_due: bool,
    last_commit: Instant,
}

impl PartitionState {
    pub(super) fn new(assignment: Arc<Assignment>, prefetch: usize) -> Self {
        Self::with(assignment, Reservation::new(prefetch))
    }

    /// The state of the same partition after a rewind to an earlier offset.
    pub(super) fn rewound(&self, assignment: Arc<Assignment>) -> Self {
        Self::with(assignment, self.reservation.rewound())
    }

    fn with(assignment: Arc<Assignment>, reservation: Reservation) -> Self {
        let (offsets, waiting) = (Offsets::default(), VecDeque::new());
        Self {
            assignment,
            offsets,
            unsettled_bytes: 0,
            keyed: VecDeque::new(),
            reservation,
            waiting,
            start_offset: None,
            is_start_due: false,
            last_commit: Instant::now(),
        }
    }

    /// Sets the committed offset and the reservation stored at the broker.
    pub(super) fn load(&mut self, start_offset: Option<i64>, reserved: Option<i64>) {
        self.start_offset = self.start_offset.or(start_offset);
        self.reservation.load(reserved);
    }

    /// Nothing below this offset will be delivered. It is committed even if no record follows.
    pub(super) fn skip_to(&mut self, offset: i64) {
        self.offsets.pass(offset);
        if self.offsets.next().is_none() {
            (self.start_offset, self.is_start_due) = (Some(offset), true);
        }
    }

    /// Like [`skip_to`](Self::skip_to), but never back, and never to where the group already is.
    pub(super) fn pass(&mut self, position: i64) {
        let reached = self.offsets.next().or(self.start_offset).unwrap_or(0);
        if position > reached {
            self.skip_to(position);
        }
    }

    /// Whether the first record lies below the start, as after the log was truncated. A commit of that start may be in flight, and
    /// must not confirm the record's acknowledgement.
    pub(super) fn is_before_start(&self, offset: i64) -> bool {
        self.offsets.next().is_none() && self.start_offset.is_some_and(|start| offset < start)
    }

    pub(super) const fn is_loaded(&self) -> bool {
        self.reservation.is_loaded()
    }

    /// Whether the group has a committed or current position in this partition.
    pub(super) fn has_position(&self) -> bool {
        self.start_offset.or(self.offsets.position()).is_some()
    }

    /// Adds a fetched record. Returns the next item if it may be delivered now.
    pub(super) fn push(
        &mut self,
        offset: i64,
        message: Arc<Message>,
        is_ordered: bool,
        budget: &Budget,
    ) -> Option<Item> {
        if self.offsets.open() == 1 && self.assignment.committed() == i64::MIN {
            self.assignment.begin(offset);
        }
        let assignment = Arc::clone(&self.assignment);
        let bytes = message.size();
        self.unsettled_bytes += bytes;
        if is_ordered {
            self.keyed.push_back((offset, Instant::now() + STALL_TIMEOUT));
        }
        self.waiting.push_back(Item {
            message,
            offset,
            assignment,
            redelivered: Redelivered::Unknown,
            bytes,
            _charge: budget.charge(bytes),
        });
        let item = self.release();
        if item.is_none() {
            self.reservation.wait();
        }
        item
    }

    /// Returns the next waiting item if its reservation is confirmed.
    pub(super) fn release(&mut self) -> Option<Item> {
        let redelivered = self.reservation.redelivered(self.waiting.front()?.offset)?;
        let item = self.waiting.pop_front()?;
        Some(Item { redelivered, ..item })
    }

    pub(super) fn settle(&mut self, item: &Item) -> Settling {
        let settling = self.offsets.settle(item.offset);
        if settling != Settling::Unknown {
            self.unsettled_bytes -= item.bytes;
        }
        let position = self.offsets.position();
        while self.keyed.pop_front_if(|(offset, _)| Some(*offset) < position).is_some() {}
        settling
    }

    pub(super) fn usage(&self) -> Usage {
        // A revocation drops records without settling them.
        let slots =
            if self.assignment.is_revoked() { self.assignment.in_flight() } else { self.offsets.open() };
        Usage { slots, bytes: self.unsettled_bytes }
    }

    pub(super) fn has_stalled_key(&self, now: Instant) -> bool {
        self.keyed.front().is_some_and(|(_, deadline)| *deadline <= now)
    }

    /// The settled position, if it is ahead of the committed offset.
    pub(super) fn uncommitted(&self) -> Option<i64> {
        self.offsets.position().filter(|position| *position > self.assignment.committed())
    }

    /// Stops deliveries. Unsettled offsets below `first_undelivered` stay reserved unless they are in `given_back`,
    /// because their handler may still crash the process.
    pub(super) fn revoke(&mut self, first_undelivered: Option<i64>, given_back: &[i64]) {
        let first_undelivered =
            first_undelivered.or(self.waiting.front().map(|item| item.offset)).unwrap_or(i64::MAX);
        self.end(|offset| offset < first_undelivered && !given_back.contains(&offset));
        self.waiting.clear();
    }

    /// Shrinks the reservation to the settled records if none is in flight: the process survived, so none caused a
    /// crash.
    pub(super) fn clear(&mut self) {
        if self.assignment.in_flight() == 0 {
            self.end(|_| false);
        }
    }

    fn end(&mut self, is_in_flight: impl Fn(i64) -> bool) {
        if let Some(end) = self.offsets.last(is_in_flight) {
            self.reservation.end(end);
        }
    }

    /// Whether the next owner would suspect messages that were never delivered, or start at another offset.
    pub(super) fn needs_release(&self) -> bool {
        self.assignment.is_revoked() && (self.needs_reservation() || self.is_start_due)
    }

    pub(super) fn needs_reservation(&self) -> bool {
        self.offsets.next().is_some_and(|next| self.reservation.is_due(next))
    }

    /// Whether there is something to commit.
    pub(super) fn is_due(&self) -> bool {
        let is_tier = !self.assignment.partition().is_source();
        let needs_refresh =
            || is_tier && self.last_commit.elapsed() > REFRESH_INTERVAL && self.has_position();
        self.is_loaded()
            && (self.uncommitted().is_some()
                || self.needs_reservation()
                || self.is_start_due
                || needs_refresh())
    }

    pub(super) fn due(&mut self) -> Option<PendingCommit> {
        let assignment = Arc::clone(&self.assignment);
        let (position, reserved) = match (self.offsets.position(), self.offsets.next()) {
            (Some(position), Some(next)) => (position, self.reservation.request(next)),
            _ => (self.start_offset?, self.reservation.granted()),
        };
        Some(PendingCommit { assignment, position, reserved })
    }

    /// Records a confirmed commit.
    pub(super) fn committed(&mut self, due: &PendingCommit) {
        self.last_commit = Instant::now();
        self.is_start_due &= self.start_offset > Some(due.position);
        self.reservation.grant(due.reserved);
        if self.offsets.position().is_some() {
            self.assignment.set_committed(due.position.max(self.assignment.committed()));
        }
    }
}
