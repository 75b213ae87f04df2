//! What a session does before a graceful close.

use aftercommit_core::BoxError;
use futures_util::StreamExt;
use lapin::options::BasicCancelOptions;
use lapin::types::FieldTable;
use tokio::time::timeout;
use tracing::{debug, info, warn};

use super::delivery_limit::{CHUNK, Rotation};
use super::depth::{Depth, depth};
use super::flush::{acknowledgements, fill};
use super::session::{Session, consume};

/// Prepares a graceful close: every acknowledgement counts, and unacknowledged messages keep their order.
pub(super) async fn finish(session: &mut Session) {
    // The flush covers only the acknowledgements that the channel has by then.
    if timeout(session.spec.config.connect_timeout, session.generation().in_flight.drained()).await.is_err() {
        warn!(queue = %session.spec.queue, "acknowledgements are still in flight at the close and may be lost");
    }
    if session.spec.is_dead_letters && (session.rotation.is_some() || session.generation().has_acked()) {
        // A scan's prefetch can take longer to arrive than the timeouts below allow.
        let mut received = None;
        while received.replace(session.generation().received()) != received
            && timeout(session.spec.config.connect_timeout, fill(session)).await.is_err()
        {}
    }
    flush_within_timeout(session).await;
    if let Some(rotation) = session.rotation.clone()
        && let Err(error) = rotate(&rotation, session).await
    {
        warn!(
            queue = %session.spec.queue, %error,
            "failed to republish the dead letters that were read; this read counts against the queue's delivery limit, if \
             it has one"
        );
    }
}

async fn flush_within_timeout(session: &mut Session) {
    let (queue, within) = (session.spec.queue.clone(), session.spec.config.connect_timeout);
    match timeout(within, acknowledgements(session)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%queue, %error, "the last acknowledgements may be lost"),
        Err(_) => warn!(%queue, "the broker is unresponsive: the last acknowledgements may be lost"),
    }
    // After a timeout, the originals of the copies in flight are still to be acknowledged.
    let _ = timeout(within, session.republisher.publish()).await;
}

/// Moves the dead letters that were read, and all behind them, to the end of the queue if the delivery limit requires it.
async fn rotate(rotation: &Rotation, session: &mut Session) -> Result<(), BoxError> {
    let (queue, within) = (&session.spec.queue.clone(), session.spec.config.connect_timeout);
    // A delivery that is in transit when the consumer is cancelled counts against the limit.
    let is_full = timeout(within, fill(session)).await??;
    if !rotation.is_needed(session.generation()) {
        return Ok(());
    }
    // A window with room holds the whole queue.
    let behind = if is_full { depth(&session.client, &session.spec).await } else { Depth::Ready(0) };
    let mut unread = if let Depth::Ready(unread) = behind {
        unread
    } else {
        warn!(%queue, "the dead letters that were read move to the end of the queue; configure the management URL to avoid this");
        0
    };
    loop {
        // First, or the copies would be delivered to us.
        let channel = session.generation().channel().clone();
        timeout(within, channel.basic_cancel(session.consumer.tag(), BasicCancelOptions::default()))
            .await??;
        while let Some(delivery) = timeout(within, session.consumer.next()).await? {
            session.receive(delivery?)?;
        }
        rotation.replace_unacked(session.generation()).await?;
        if unread == 0 {
            break;
        }
        info!(%queue, remaining = unread, "republishing dead letters to keep their order");
        let chunk = u16::try_from(unread).map_or(CHUNK, |unread| unread.min(CHUNK));
        session.consumer = timeout(within, consume(&channel, queue, chunk, FieldTable::default())).await??;
        unread -= u32::from(chunk);
        for _ in 0..chunk {
            // Another reader may have taken the rest.
            let Ok(Some(delivery)) = timeout(within, session.consumer.next()).await else {
                unread = 0;
                break;
            };
            session.receive(delivery?)?;
        }
    }
    Ok(())
}
