//! Confirms acknowledgements. The broker has read them once it responds to a later request on the same connection.
//!
//! The request is for the consumer's statistics. If the address or connection time in the response has changed, the library has
//! resubscribed despite the guard, and the session ends.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::timeout;

use super::buffer::DeliveryBuffer;
use super::session::{Client, Identity, Session};
use crate::error;

/// How long the library's task may take for a local operation before it is assumed to be blocked on unread messages.
const STALL_TIMEOUT: Duration = Duration::from_millis(10);

/// How long to wait for the broker's response before draining new messages, which may be queued ahead of it.
const REQUEST_SLICE: Duration = Duration::from_millis(500);

impl Identity {
    /// Also returns the consumer's remaining permits at the broker, which can be negative.
    async fn of(consumer: &mut Client) -> Result<(Self, i64), pulsar::Error> {
        let stats = consumer.get_stats().await?.into_iter().next().unwrap_or_default();
        let permits = stats.available_permits().cast_signed();
        Ok((Self { address: stats.address, connected_since: stats.connected_since }, permits))
    }
}

impl Session {
    /// Sends a request without waiting for its response, ahead of the acknowledgements and the barrier.
    ///
    /// The library leaves Nagle's algorithm on, so a small packet waits for the TCP acknowledgement of the previous
    /// one. A broker with nothing to send delays that by 40 ms. It does not respond to an acknowledgement, but responds
    /// to a request immediately.
    pub(super) async fn prime_connection(&mut self) {
        let mut request = pin!(self.consumer.get_stats());
        // The future first waits for the library's task, then sends, and then waits for the broker.
        let mut is_sent = false;
        let sent = poll_fn(|context| match request.as_mut().poll(context) {
            Poll::Pending if !is_sent => {
                is_sent = true;
                Poll::Pending
            }
            Poll::Pending | Poll::Ready(_) => Poll::Ready(()),
        });
        // A timeout means that the library's task is blocked, which the barrier resolves.
        let _ = timeout(STALL_TIMEOUT, sent).await;
    }

    /// Returns once the broker has read everything sent so far on this session's subscription.
    ///
    /// The library runs one task per consumer. Commands queue behind the messages that arrived earlier and make no
    /// progress until those are read, so this reads them even if the buffer is full.
    pub(super) async fn barrier(&mut self, buffer: &DeliveryBuffer, within: Duration) -> Result<(), String> {
        let result = match timeout(within, self.round_trip(buffer)).await {
            Ok(result) => result,
            Err(_) => Err(format!("the broker did not respond within {within:?}")),
        };
        let errors = std::mem::take(&mut self.errors);
        // If the barrier failed, these errors only reflect the lost subscription.
        if result.is_ok() {
            errors.iter().for_each(|reason| self.record_unreadable(reason));
        }
        result
    }

    async fn round_trip(&mut self, buffer: &DeliveryBuffer) -> Result<(), String> {
        loop {
            self.drain(buffer)?;
            // The library handles this locally, so a response shows that its task has caught up.
            match timeout(STALL_TIMEOUT, self.consumer.connections()).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(error::reason(&error)),
                Err(_) => continue,
            }
            match timeout(REQUEST_SLICE, Identity::of(&mut self.consumer)).await {
                Ok(Ok((identity, permits)))
                    if *self.identity.get_or_insert_with(|| identity.clone()) == identity =>
                {
                    self.record_permits(permits);
                    return Ok(());
                }
                Ok(Ok(_)) => return Err("the client library resubscribed implicitly".to_owned()),
                Ok(Err(error)) => return Err(error::reason(&error)),
                Err(_) => {}
            }
        }
    }

    /// Buffers every message that has already arrived.
    fn drain(&mut self, buffer: &DeliveryBuffer) -> Result<(), String> {
        while let Some(next) = self.consumer.next().now_or_never() {
            if let Err(error) = self.put(next, buffer)? {
                self.errors.push(error::reason(&error));
            }
        }
        Ok(())
    }
}
