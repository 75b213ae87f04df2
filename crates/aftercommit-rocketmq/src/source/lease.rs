//! One task per received message, which keeps it invisible until it is settled.
//!
//! Each renewal replaces the receipt handle, and the broker confirms an acknowledgement with an old handle without
//! applying it. The task owns the handle, so a renewal and an acknowledgement never overlap.
//!
//! A handle does not depend on the connection, so a lease outlives its feed's registration.
//!
//! The broker's release takes 2 to 5 s and counts as a delivery, so a released message is held in the client, and long delays
//! use a DELAY topic. Forwarding to the broker's dead-letter queue succeeds even with an expired handle, so dead letters have
//! their own topic.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::budget::Buffered;
use aftercommit_core::driver::inert;
use aftercommit_core::{Message, Outgoing, Publisher as _, SettleError, Settled};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::buffer::Slot;
use super::feed::Feed;
use super::lease_handle::{Command, LeaseHandle};
use super::orderly::Place;
use crate::client::proto::{self, code};
use crate::error::ClientError;
use crate::topology;

const RENEWAL_BACKOFF: Duration = Duration::from_millis(500);

pub(super) struct Lease {
    feed: Arc<Feed>,
    /// The message, if it is a dead letter, which is released by copying.
    dead_letter: Option<Box<Buffered>>,
    receipt: proto::AckMessageEntry,
    commands: mpsc::UnboundedReceiver<Command>,
    slot: Slot,
    /// In an orderly group, until the message is acknowledged or lost.
    place: Option<Place>,
    /// Until the first renewal, it is timed from the poll's response. The poll's start would be too early, because a poll can
    /// wait for longer than the invisible time.
    expires: Instant,
    /// A renewal got no response, so the broker may have replaced the handle.
    may_be_stale: bool,
}

impl Lease {
    pub(super) fn new(
        feed: Arc<Feed>,
        dead_letter: Option<Box<Buffered>>,
        receipt: proto::AckMessageEntry,
        commands: mpsc::UnboundedReceiver<Command>,
        slot: Slot,
        place: Option<Place>,
    ) -> Self {
        let expires = Instant::now() + feed.shared.client.config.invisible_time;
        Self { feed, dead_letter, receipt, commands, slot, place, expires, may_be_stale: false }
    }

    /// Runs until the message is settled, released or visible again, or its feed is removed. `polled_at` is when
    /// the poll that returned it was sent.
    ///
    /// The rare requests are boxed. Inline, they would make the task of every message many kilobytes large.
    pub(super) async fn run(mut self, polled_at: Instant) {
        let invisible_time = self.feed.shared.client.config.invisible_time;
        let mut renewal = first_renewal(polled_at, Instant::now(), invisible_time);
        loop {
            let command = tokio::select! {
                biased;
                () = self.feed.removed.cancelled() => return,
                Some(command) = self.commands.recv() => Some(command),
                () = sleep_until(renewal.min(self.expires)) => None,
            };
            if Instant::now() >= self.expires {
                let position = &self.receipt.message_id;
                return tracing::debug!(
                    position,
                    "a message's invisible time ended; the broker will redeliver it"
                );
            }
            match command {
                // Renewing it would delay the redelivery of the earlier message.
                None if self.place.as_ref().is_some_and(Place::is_behind_lost) => renewal = self.expires,
                None => {
                    let is_renewed = Box::pin(self.renew(invisible_time)).await;
                    renewal = Instant::now() + if is_renewed { invisible_time / 3 } else { RENEWAL_BACKOFF };
                }
                Some(Command::Ack(reply)) => {
                    self.slot.may_be_buffered = false;
                    let result = self.ack().await;
                    // Free the slot first, so that the caller can receive the next message at once.
                    drop(self);
                    return drop(reply.send(result));
                }
                Some(Command::Release(reply)) => return Box::pin(self.release(reply)).await,
                // A scan drops the dead letters that it skips, and must not receive them again.
                Some(Command::Abandon) if self.dead_letter.is_some() => {}
                Some(Command::Abandon) => {
                    self.lose();
                    renewal = self.expires;
                }
            }
        }
    }

    async fn renew(&mut self, invisible_time: Duration) -> bool {
        let requested = Instant::now();
        match timeout_at(self.expires, self.feed.member.change_invisible_time(&self.receipt, invisible_time))
            .await
        {
            Ok(Ok(handle)) => {
                (self.receipt.receipt_handle, self.expires) = (handle, requested + invisible_time);
                return true;
            }
            Ok(Err(error)) if error.code() == Some(code::INVALID_RECEIPT_HANDLE) => self.expires = requested,
            Ok(Err(error)) => tracing::debug!(%error, "failed to renew a message's invisible time"),
            Err(_) => {}
        }
        self.may_be_stale = true;
        false
    }

    fn lose(&mut self) {
        self.place.take().inspect(Place::lose);
    }

    async fn ack(&mut self) -> Result<Settled, SettleError> {
        // Whatever the result, the message is finished, and the later ones cannot overtake it.
        let place = self.place.take();
        match self.feed.acks.ack(self.receipt.clone()).await {
            Some(Ok(())) => {
                if place.as_ref().is_some_and(Place::acknowledge) {
                    self.feed.unblocked.add_permits(1);
                }
                Ok(match place {
                    Some(place) if place.is_behind_unacknowledged() => Settled::Staged,
                    _ if self.may_be_stale => Settled::Sent,
                    _ => Settled::Confirmed,
                })
            }
            Some(Err(error)) if error.code() != Some(code::INVALID_RECEIPT_HANDLE) => {
                Err(SettleError::Backend(Box::new(error)))
            }
            Some(Err(_)) | None => Err(LeaseHandle::lost()),
        }
    }

    /// Publishes a copy of the message, and returns whether the broker confirmed it.
    pub(super) async fn copy(&self, copy: Outgoing) -> bool {
        let published = self.feed.shared.publisher.publish(copy).await;
        published
            .inspect_err(|error| tracing::warn!(error = %inert(&error), "failed to copy a message; the original is kept"))
            .is_ok()
    }

    /// Acknowledges the message after its [`copy`](Self::copy) was confirmed.
    pub(super) async fn ack_original(mut self) {
        if let Err(error) = self.ack().await {
            tracing::warn!(error = %inert(&error), "failed to acknowledge a message that was copied; it may be delivered twice");
        }
    }

    /// A dead letter is released by copying it to the end of its topic. The broker's own release also copies it, but
    /// only seconds later, when the next command may already have finished, and counts towards the delivery limit.
    async fn release(mut self, reply: oneshot::Sender<Result<(), ClientError>>) {
        self.commands.close();
        // Nothing reads the buffer of a closing source.
        self.slot.may_be_buffered = false;
        if let Some(Ok(message)) = self.dead_letter.take().map(|mut copy| copy.load())
            && self
                .copy(Outgoing::new(
                    topology::dead_letter(&self.feed.shared.subscription),
                    Message::clone(&message),
                ))
                .await
        {
            let _ = reply.send(Ok(()));
            return self.ack_original().await;
        }
        let _ =
            reply.send(match self.feed.member.change_invisible_time(&self.receipt, Duration::ZERO).await {
                Err(error) if error.code() != Some(code::INVALID_RECEIPT_HANDLE) => Err(error),
                _ => Ok(()),
            });
    }
}

impl Drop for Lease {
    /// Runs before the handle sees its channel closed, so the later messages are lost no later than this one.
    fn drop(&mut self) {
        self.lose();
    }
}

/// The invisible time began at an unknown moment between the poll and its response. The renewal is due while a third of it
/// remains even if it began with the poll, because a slow response would otherwise let the broker redeliver the message.
fn first_renewal(polled_at: Instant, now: Instant, invisible_time: Duration) -> Instant {
    (now + invisible_time / 3).min(polled_at + invisible_time * 2 / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_renewal_precedes_the_earliest_expiry_after_a_slow_poll() {
        let polled_at = Instant::now();
        for (response, expected) in [(0, 10), (5, 15), (15, 20), (25, 20)] {
            let now = polled_at + Duration::from_secs(response);
            let renewal = first_renewal(polled_at, now, Duration::from_secs(30));
            assert_eq!(renewal - polled_at, Duration::from_secs(expected), "response after {response} s");
        }
    }
}
