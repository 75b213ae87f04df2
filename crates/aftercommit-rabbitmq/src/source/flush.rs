//! Waits until a quorum queue has applied a channel's acknowledgements, without reordering its messages.
//!
//! A channel has about 32 acknowledgements in flight to a quorum queue. It buffers the others and drops them when it is closed
//! (`SOFT_LIMIT` in RabbitMQ's `rabbit_fifo_client`). Cancelling the consumer would wait for them, but the broker requeues the
//! deliveries that are in transit at that moment ahead of the older ones that we hold. So the consumer is never cancelled.

use std::time::Duration;

use aftercommit_core::BoxError;
use futures_util::StreamExt;
use tokio::time::timeout;

use super::depth::{Depth, depth};
use super::session::{Session, barrier};
use crate::topology::declare_passive;

/// How long no delivery must arrive before the queue is asked whether it is empty.
const IDLE: Duration = Duration::from_millis(25);
/// How many such periods count as an empty queue where its depth is unknown.
const IDLE_PERIODS: u32 = 20;
/// How many such periods a consumer that may be a standby waits for its first delivery.
const STANDBY_PERIODS: u32 = 8;

pub(super) async fn acknowledgements(session: &mut Session) -> Result<(), BoxError> {
    // Only a classic queue has an exclusive consumer. Its channel buffers no acknowledgement, and it would refuse the barrier.
    if session.is_exclusive {
        return Ok(());
    }
    // A delivery that is at risk must be republished before this close counts against it.
    let has_work = session.generation().has_acked() || session.republisher.is_enabled();
    if !has_work || fill(session).await? || !session.generation().has_acked() {
        return Ok(());
    }
    Ok(barrier(session.generation().channel(), &session.spec.queue).await?)
}

/// Receives until the prefetch window is full (`true`) or the queue has nothing for us (`false`). The queue refills the window
/// only for acknowledgements that it has applied, so a full window proves all of them.
pub(super) async fn fill(session: &mut Session) -> Result<bool, BoxError> {
    let mut idle = 0;
    loop {
        if session.generation().unacked().len() >= usize::from(session.spec.prefetch) {
            if !session.republisher.is_pending() {
                return Ok(true);
            }
            session.republisher.publish().await;
            continue;
        }
        match timeout(IDLE, session.consumer.next()).await {
            Ok(Some(delivery)) => {
                session.accept(delivery?, drop).await?;
                idle = 0;
            }
            Ok(None) => return Ok(false),
            Err(_) if session.republisher.is_pending() => drop(session.republisher.publish().await),
            Err(_) => {
                idle += 1;
                match depth(&session.client, &session.spec).await {
                    Depth::Ready(0) => return Ok(false),
                    Depth::Denied | Depth::Unavailable if idle >= IDLE_PERIODS => return Ok(false),
                    // The messages may all be for another, single active consumer.
                    Depth::Ready(_) if session.generation().received() == 0 => {
                        if idle >= STANDBY_PERIODS {
                            return Ok(false);
                        }
                        // On the consumer's channel, the reply follows the deliveries that are in transit.
                        declare_passive(session.generation().channel(), &session.spec.queue).await?;
                    }
                    _ => {}
                }
            }
        }
    }
}
