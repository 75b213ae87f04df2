//! What is known of a partition for as long as it is ours.

pub(crate) mod assignment;
pub(super) mod offsets;
pub(super) mod reservation;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Delivery, Message, Redelivered};
use tokio::time::Instant;

use super::buffer::Shelf;
use super::partition::assignment::Assigned;
use crate::acker::KafkaAcker;
use crate::source::partition::offsets::Offsets;
use crate::source::partition::reservation::Reservation;

/// The broker forgets where a group is in topics that it is not subscribed to, some time after the last commit
/// (`offsets.retention.minutes`), although it has members. So the place is told again from time to time.
const KEEP: Duration = Duration::from_secs(3600);

/// A delivery that nobody holds.
#[derive(Debug)]
pub(crate) struct Item {
    message: Arc<Message>,
    offset: i64,
    assigned: Arc<Assigned>,
    redelivered: Redelivered,
}

impl Item {
    pub(crate) const fn assigned(&self) -> &Arc<Assigned> {
        &self.assigned
    }

    pub(super) const fn message(&self) -> &Arc<Message> {
        &self.message
    }

    pub(crate) const fn offset(&self) -> i64 {
        self.offset
    }

    pub(super) fn hand_out(mut self, shelf: &Arc<Shelf>) -> Delivery {
        self.assigned.hand_out();
        let message = Arc::clone(&self.message);
        // If it comes back, it was here.
        let redelivered = std::mem::replace(&mut self.redelivered, Redelivered::Yes);
        Delivery::new(message, redelivered, Box::new(KafkaAcker::new(self, Arc::clone(shelf))))
    }
}

/// What goes into a commit for one partition.
#[derive(Clone, Debug)]
pub(crate) struct Due {
    pub(crate) assigned: Arc<Assigned>,
    pub(crate) position: i64,
    pub(crate) reserved: i64,
}

impl Due {
    /// Whether it tells the broker of something settled.
    pub(crate) fn is_news(&self) -> bool {
        self.position > self.assigned.committed()
    }
}

#[derive(Debug)]
pub(super) struct Account {
    pub(super) assigned: Arc<Assigned>,
    pub(super) offsets: Offsets,
    reservation: Reservation,
    /// Laid down here, and to be handed out when the broker has confirmed that somebody may have had them.
    waiting: VecDeque<Item>,
    /// The offset at which reading begins: the group's committed one, or one set by `skip_to`.
    pub(super) place: Option<i64>,
    /// `place` still has to be committed.
    pub(super) is_start_due: bool,
    told: Instant,
}

impl Account {
    pub(super) fn new(assigned: Arc<Assigned>, prefetch: usize) -> Self {
        Self::with(assigned, Reservation::new(prefetch))
    }

    /// The same partition, read anew from an earlier offset.
    pub(super) fn again(&self, assigned: Arc<Assigned>) -> Self {
        Self::with(assigned, self.reservation.again())
    }

    fn with(assigned: Arc<Assigned>, reservation: Reservation) -> Self {
        let (offsets, waiting) = (Offsets::default(), VecDeque::new());
        Self {
            assigned,
            offsets,
            reservation,
            waiting,
            place: None,
            is_start_due: false,
            told: Instant::now(),
        }
    }

    /// The broker has said where the group is, and what is reserved there.
    pub(super) fn learn(&mut self, place: Option<i64>, reserved: Option<i64>) {
        self.place = self.place.or(place);
        self.reservation.learn(reserved);
    }

    /// Nothing below this offset will be delivered. It is committed even if no record follows.
    pub(super) fn skip_to(&mut self, offset: i64) {
        self.offsets.pass(offset);
        if self.offsets.next().is_none() {
            (self.place, self.is_start_due) = (Some(offset), true);
        }
    }

    pub(super) const fn is_learnt(&self) -> bool {
        self.reservation.is_learnt()
    }

    /// Whether the group has been somewhere in it.
    pub(super) fn has_place(&self) -> bool {
        self.place.or(self.offsets.position()).is_some()
    }

    /// Lays down what was delivered. Answers it if it may be handed out now.
    pub(super) fn lay(&mut self, offset: i64, message: Arc<Message>) -> Option<Item> {
        if self.offsets.open() == 1 && self.assigned.committed() == i64::MIN {
            self.assigned.begin(offset);
        }
        let assigned = Arc::clone(&self.assigned);
        self.waiting.push_back(Item { message, offset, assigned, redelivered: Redelivered::Unknown });
        let item = self.release();
        if item.is_none() {
            self.reservation.wait();
        }
        item
    }

    /// The next one that waits, if it may be handed out now.
    pub(super) fn release(&mut self) -> Option<Item> {
        let redelivered = self.reservation.says(self.waiting.front()?.offset)?;
        let item = self.waiting.pop_front()?;
        Some(Item { redelivered, ..item })
    }

    /// What a commit would tell the broker that it does not know.
    pub(super) fn news(&self) -> Option<i64> {
        self.offsets.position().filter(|position| *position > self.assigned.committed())
    }

    /// Nothing of it is handed out any more. `unseen`: the first that lies ready and was not; `back`: what was given back and lies
    /// here. All else that is not settled may go down with whoever has it.
    pub(super) fn leave(&mut self, unseen: Option<i64>, back: &[i64]) {
        let unseen = unseen.or(self.waiting.front().map(|item| item.offset)).unwrap_or(i64::MAX);
        self.end(|offset| offset < unseen && !back.contains(&offset));
        self.waiting.clear();
    }

    /// This process goes on, and nobody in it has anything of the partition any more: no message of it was anybody's end.
    pub(super) fn clear(&mut self) {
        if self.assigned.out() == 0 {
            self.end(|_| false);
        }
    }

    fn end(&mut self, is_out: impl Fn(i64) -> bool) {
        if let Some(end) = self.offsets.last(is_out) {
            self.reservation.end(end);
        }
    }

    /// Whether the next owner would suspect messages that were never delivered, or start at another offset.
    pub(super) fn is_loose(&self) -> bool {
        self.assigned.is_leaving() && (self.is_short() || self.is_start_due)
    }

    pub(super) fn is_short(&self) -> bool {
        self.offsets.next().is_some_and(|next| self.reservation.is_due(next))
    }

    /// Whether there is something to commit.
    pub(super) fn is_due(&self) -> bool {
        let is_forgotten =
            || !self.assigned.partition().is_own() && self.told.elapsed() > KEEP && self.has_place();
        self.is_learnt() && (self.news().is_some() || self.is_short() || self.is_start_due || is_forgotten())
    }

    pub(super) fn due(&mut self) -> Option<Due> {
        let assigned = Arc::clone(&self.assigned);
        let (position, reserved) = match (self.offsets.position(), self.offsets.next()) {
            (Some(position), Some(next)) => (position, self.reservation.ask(next)),
            _ => (self.place?, self.reservation.granted()),
        };
        Some(Due { assigned, position, reserved })
    }

    /// The broker has confirmed this commit.
    pub(super) fn committed(&mut self, due: &Due) {
        self.told = Instant::now();
        self.is_start_due &= self.place > Some(due.position);
        self.reservation.grant(due.reserved);
        if self.offsets.position().is_some() {
            self.assigned.set_committed(due.position.max(self.assigned.committed()));
        }
    }
}
