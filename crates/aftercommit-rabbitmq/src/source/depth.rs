//! How many messages a queue has not delivered yet.

use aftercommit_core::Backlog;
use lapin::Channel;

use super::spec::SubscriptionSpec;
use crate::client::Client;
use crate::error::{code, reply_code};
use crate::topology::declare_passive;

pub(super) enum Depth {
    Ready(u32),
    /// RabbitMQ 4.2.6 denies a passive declare without the configure permission.
    Denied,
    Unavailable,
}

/// Asks on a separate channel, which a denial closes. We must be subscribed to the queue.
pub(super) async fn depth(client: &Client, spec: &SubscriptionSpec) -> Depth {
    let (config, queue) = (&spec.config, &spec.queue);
    match client.on_channel(config, async |channel| declare_passive(channel, queue).await).await {
        // A quorum queue whose leader does not respond within 250 ms reports no messages and no consumers.
        Ok(Ok(queue)) if queue.consumer_count() > 0 => Depth::Ready(queue.message_count()),
        Ok(Err(error)) if reply_code(&error) == Some(code::ACCESS_REFUSED) => Depth::Denied,
        _ => Depth::Unavailable,
    }
}

/// Whether messages remain beyond those that the stream of the `consuming` channel holds on return.
pub(super) async fn backlog(client: &Client, spec: &SubscriptionSpec, consuming: &Channel) -> Backlog {
    match depth(client, spec).await {
        // On the consumer's channel, the reply follows the deliveries that are in transit.
        Depth::Ready(0) => match declare_passive(consuming, &spec.queue).await {
            Ok(queue) if queue.message_count() == 0 => Backlog::Drained,
            _ => Backlog::Remaining,
        },
        Depth::Ready(_) | Depth::Unavailable => Backlog::Remaining,
        Depth::Denied => Backlog::Unknown,
    }
}
