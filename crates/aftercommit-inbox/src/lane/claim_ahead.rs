//! Sends the claim of a lane's next message with the COMMIT of the current one, which saves one of three round trips.
//!
//! The lane takes that message only just before the COMMIT, and only if no lane is idle, so a slow handler delays no other key. The
//! message then passes the same steps as any other. A step that needs the connection or waits first rolls the claim back.

use aftercommit_core::{ConsumerName, MessageId, Redelivered};

use crate::consumer::settings::Settings;
use crate::dispatch::Dispatch;
use crate::failures::StoredRow;
use crate::lane::Lane;
use crate::lane::prepare::{Begun, prepare};
use crate::store::{InboxStore, Session as _};

/// Takes the lane's next message into `next`, and returns the id to claim for it.
pub(super) fn take_next(
    (dispatch, lane): (&Dispatch, usize),
    settings: &Settings,
    consumer: &ConsumerName,
    next: &mut Option<Begun>,
) -> Option<MessageId> {
    // The others need the connection before their claim.
    let delivery =
        dispatch.take_ahead(lane, |it| it.redelivered == Redelivered::No && StoredRow::of(it).is_none())?;
    let mut batch = prepare(vec![delivery], settings, consumer);
    let ids = dispatch.begin(&mut batch);
    let job = next.insert(Begun { batch, ids }).batch.jobs.first()?;
    job.id_error.is_none().then(|| job.id.clone())
}

impl<S: InboxStore> Lane<S> {
    /// Whether the current transaction may claim the next message.
    pub(super) fn may_claim_ahead(&self) -> bool {
        self.is_single && self.sessions.is_none() && self.limiter.is_none() && !self.breaker.is_open()
    }

    /// Rolls back a claim that was sent ahead, so that the connection is idle and no other instance waits for it.
    pub(super) async fn undo_claim_ahead(&mut self) {
        if self.claimed_ahead.take().is_some()
            && let Some(mut session) = self.session.take()
        {
            match session.rollback().await {
                Ok(()) => self.session = Some(session),
                Err(_) => session.discard(),
            }
        }
    }

    /// Returns the next message to the dispatch, because the current one has to run again.
    pub(super) fn put_back_next(&mut self) {
        if let Some(Begun { batch, ids }) = self.next.take() {
            self.dispatch.put_back(batch.jobs.into_iter().flat_map(|job| job.deliveries).collect());
            self.metrics.lost(batch.lost + self.dispatch.done(&ids));
        }
    }

    /// Continues with the message that was taken ahead, unless its key is blocked in the database.
    pub(super) async fn resume(&mut self, mut next: Begun) -> Begun {
        self.dispatch.release_except(self.index, next.batch.jobs.first().and_then(|job| job.key.as_deref()));
        for job in &mut next.batch.jobs {
            job.deliveries = self.store_blocked(std::mem::take(&mut job.deliveries)).await;
        }
        next.batch.jobs.retain(|job| !job.deliveries.is_empty());
        next
    }
}
