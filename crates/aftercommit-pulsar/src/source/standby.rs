//! Detects that a Failover subscription has made another consumer the active one.
//!
//! The broker announces it, but the client library drops the announcement. Both consumers would then retry the same message,
//! and one could apply it after the other has dead-lettered it and handled later ones.

use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;

use super::buffer::DeliveryBuffer;
use super::generation::Generation;
use super::spec::SubscriptionSpec;
use crate::config::SubscriptionType;
use crate::topology;

/// The broker's default `activeConsumerFailoverDelayTimeMillis`, after which the successor gets the messages.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns once this generation holds deliveries of a partition that has another active consumer.
pub(super) async fn until_superseded(
    spec: &SubscriptionSpec,
    buffer: &DeliveryBuffer,
    generation: &Generation,
) {
    let SubscriptionSpec { config, topic, subscription, consumer, .. } = spec;
    if spec.kind != SubscriptionType::Failover || !topic.is_persistent() {
        return pending().await;
    }
    loop {
        let before = buffer.progress(generation);
        sleep(INTERVAL).await;
        // A consumer that settles messages, or has none, causes no requests.
        if before.is_none() || buffer.progress(generation) != before {
            continue;
        }
        match topology::active_consumer(config, topic, subscription).await {
            Ok(Some(active)) if active != *consumer => return,
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%topic, %error, "failed to read the subscription's active consumer")
            }
        }
    }
}
