//! Polls one topic on one broker.
//!
//! A poll returns at most 32 messages, waits at least 5 s for one, and cannot be cancelled. A feed therefore polls only while
//! `recv` waits.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::driver::dead_letter::order;
use aftercommit_core::driver::identity::batch_member::BatchMember;
use aftercommit_core::{FailureClass, Outgoing, Redelivered};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::feed::Feed;
use super::lease::Lease;
use super::lease_handle::{LeaseHandle, Leased};
use super::orderly::{self, Batches, Place};
use super::shared::Shared;
use crate::client::{LONG_POLL, MAX_BATCH, Session, proto};
use crate::error::ClientError;
use crate::message::{Incoming, Positions, incoming};
use crate::topology;

/// The limit on a feed's concurrent polls.
const MAX_POLLS: usize = 4;

impl Feed {
    /// Polls until the session fails, or until the source is closing and no poll is in flight.
    pub(super) async fn run(self: &Arc<Self>, session: &Session) -> Result<(), ClientError> {
        let Shared { buffer, closing, health, names, .. } = &*self.shared;
        let mut ended = pin!(session.keep_alive());
        let mut polls = FuturesUnordered::new();
        // The broker wakes a waiting poll only about 100 ms after an acknowledgement unblocks a queue, so each gets its own.
        let mut unblocked = 0_usize;
        // After a full poll. One poll at a time cannot keep batch handlers supplied.
        let mut has_backlog = false;
        let (mut positions, mut batches) = (Positions::default(), Batches::default());
        loop {
            let queues = self.queues.load(Ordering::Relaxed);
            let batch =
                if session.is_orderly { orderly::poll_size(buffer.prefetch, queues) } else { MAX_BATCH };
            let limit = if unblocked > 0 || has_backlog { MAX_POLLS } else { 1 };
            let may_poll = polls.len() < limit && !closing.is_cancelled();
            let requested = if has_backlog { polls.len() * batch } else { 0 };
            // A queue stays blocked for a small batch as for a full one, and never holds more than one batch. So an orderly poll
            // asks for a full one as soon as any slot is free.
            let awaited = if session.is_orderly { 1 } else { batch };
            tokio::select! {
                biased;
                Some(polled) = polls.next() => {
                    let (received, sent_at): (Vec<_>, Instant) = polled?;
                    health.set_up(&self.place);
                    // Concurrent polls would reorder replays and dead letters.
                    has_backlog = received.len() == MAX_BATCH && self.name == names.source.name && !session.is_orderly;
                    self.acks.has_backlog.store(has_backlog, Ordering::Relaxed);
                    // An early empty response means only that the proxy filtered out what it found.
                    if received.is_empty() && sent_at.elapsed() > LONG_POLL / 2 {
                        buffer.set_drained(&self.place, true);
                    }
                    let places = if session.is_orderly { batches.places(&queues_of(&received), sent_at) } else { Vec::new() };
                    self.admit_all(&mut positions, received, places, sent_at);
                    buffer.admitted();
                }
                error = &mut ended => return Err(error),
                () = closing.cancelled(), if polls.is_empty() => return Ok(()),
                Ok(permit) = self.unblocked.acquire() => {
                    permit.forget();
                    unblocked = (unblocked + 1).min(queues.max(1));
                }
                free = buffer.until_wanted(&self.place, awaited, requested), if may_poll => {
                    unblocked = unblocked.saturating_sub(1);
                    polls.push(poll(session, if session.is_orderly { batch } else { free }));
                }
            }
        }
    }

    fn admit_all(
        self: &Arc<Self>,
        positions: &mut Positions,
        poll: Vec<proto::Message>,
        places: Vec<Place>,
        sent_at: Instant,
    ) {
        let id = self.shared.client.config.id;
        let poll = Vec::from_iter(poll.into_iter().map(|wire| incoming(&self.name, id, positions, wire)));
        let members = positions.members(&Vec::from_iter(poll.iter().map(|received| &received.sighting)));
        let mut places = places.into_iter();
        for (received, member) in poll.into_iter().zip(members) {
            self.admit(received, member, places.next(), sent_at);
        }
    }

    fn admit(
        self: &Arc<Self>,
        received: Incoming,
        member: Option<BatchMember>,
        place: Option<Place>,
        sent_at: Instant,
    ) {
        let shared = &self.shared;
        if received.is_corrupt {
            let position = received.message.origin.position;
            tracing::error!(
                place = self.place,
                position,
                "a message does not match its checksum; it is redelivered after the invisible time"
            );
            return place.iter().for_each(Place::lose);
        }
        let copy = self.dead_letter_if_unreadable(&received);
        let Incoming { message, receipt, is_redelivery, .. } = received;
        let (commands, inbox) = mpsc::unbounded_channel();
        let dead_letter = shared.reads_dead_letters.then(|| {
            let mut copy = message.clone();
            order::record(&mut copy.headers);
            Box::new(shared.buffer.budget.buffer(copy))
        });
        let message = shared.buffer.budget.buffer(message);
        let redelivered = match &place {
            _ if is_redelivery => Redelivered::Yes,
            Some(place) if place.may_be_redelivery => Redelivered::Unknown,
            _ => Redelivered::No,
        };
        let handle = LeaseHandle { commands: commands.clone(), place: place.clone() };
        let leased = Leased { message, redelivered, member, lease: handle };
        let lease = |slot| Lease::new(Arc::clone(self), dead_letter, receipt, inbox, slot, place);
        let Some(copy) = copy else {
            return drop(
                shared.leases.spawn(lease(shared.buffer.admit(commands, Some(leased))).run(sent_at)),
            );
        };
        let lease = lease(shared.buffer.admit(commands, None));
        shared.spawn(&shared.leases, async move {
            if lease.copy(copy).await {
                return lease.ack_original().await;
            }
            // The message is abandoned, and copied at its next delivery.
            drop(leased);
            lease.run(sent_at).await;
        });
    }

    fn dead_letter_if_unreadable(&self, received: &Incoming) -> Option<Outgoing> {
        let Shared { subscription, reads_dead_letters, .. } = &*self.shared;
        // With failures in the database, the consumer stores it.
        let is_copied = !reads_dead_letters && subscription.has_failures_at_broker();
        let reason = received.unreadable.as_ref().filter(|_| is_copied)?;
        let position = received.message.origin.position.as_deref();
        tracing::error!(place = self.place, position, reason, "dead-lettering an unreadable message");
        let diagnostics = Diagnostics::new(subscription.consumer.clone(), FailureClass::Poison, reason);
        Some(diagnostics.dead_letter(&received.message, topology::dead_letter(subscription)))
    }
}

fn queues_of(messages: &[proto::Message]) -> Vec<i32> {
    Vec::from_iter(
        messages.iter().map(|it| it.system_properties.as_ref().map_or(0, |system| system.queue_id)),
    )
}

async fn poll(session: &Session, max: usize) -> Result<(Vec<proto::Message>, Instant), ClientError> {
    let sent_at = Instant::now();
    Ok((session.receive(max).await?, sent_at))
}
