//! How many messages a queue has not delivered yet.

use aftercommit_core::Backlog;
use lapin::options::QueueDeclareOptions;
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Queue};

use super::session::Session;
use crate::error::{code, reply_code};

pub(super) enum Depth {
    Ready(u32),
    /// RabbitMQ 4.2.6 denies a passive declare without the configure permission.
    Denied,
    Unavailable,
}

/// Asks on a separate channel, which a denial closes. The session must be subscribed.
pub(super) async fn depth(session: &Session) -> Depth {
    let (config, queue) = (&session.wanted.config, &session.wanted.queue);
    match session.link.on_channel(config, async |channel| declare(channel, queue).await).await {
        // A quorum queue whose leader does not answer within 250 ms reports no messages and no consumers.
        Ok(Ok(queue)) if queue.consumer_count() > 0 => Depth::Ready(queue.message_count()),
        Ok(Err(error)) if reply_code(&error) == Some(code::ACCESS_REFUSED) => Depth::Denied,
        _ => Depth::Unavailable,
    }
}

/// Whether messages remain beyond those that the session's consumer stream holds on return.
pub(super) async fn backlog(session: &Session) -> Backlog {
    match depth(session).await {
        // On the consumer's channel, the reply follows the deliveries that are in transit.
        Depth::Ready(0) => match declare(session.line().channel(), &session.wanted.queue).await {
            Ok(queue) if queue.message_count() == 0 => Backlog::Drained,
            _ => Backlog::Remaining,
        },
        Depth::Ready(_) | Depth::Unavailable => Backlog::Remaining,
        Depth::Denied => Backlog::Unknown,
    }
}

pub(super) async fn declare(channel: &Channel, queue: &ShortString) -> Result<Queue, lapin::Error> {
    let options = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    channel.queue_declare(queue.clone(), options, FieldTable::default()).await
}
