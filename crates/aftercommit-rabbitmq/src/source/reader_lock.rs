//! Lets one reader at a time subscribe to a dead-letter queue. Quorum queues have no exclusive consumers.

use std::time::Duration;

use aftercommit_core::BrokerError;
use lapin::Channel;
use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use tokio::time::{Instant, sleep};

use super::spec::SubscriptionSpec;
use crate::client::Client;
use crate::error::{PRODUCT, code, reply_code};
use crate::topology::{declare_passive, name};

const TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF: Duration = Duration::from_millis(100);

/// Waits until this connection is the only reader, as far as its permissions let it tell. The lock ends with the connection.
pub(super) async fn acquire(client: &Client, spec: &SubscriptionSpec) -> Result<(), BrokerError> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match client.on_channel(&spec.config, async |channel| try_lock(channel, &spec.queue).await).await? {
            Ok(false) => {}
            Err(error) if reply_code(&error) == Some(code::RESOURCE_LOCKED) => {}
            // Subscribing reports a missing queue, and needs no configure permission.
            Ok(true) | Err(_) => return Ok(()),
        }
        if Instant::now() >= deadline {
            let source =
                format!("queue {} has another reader; wait for it to finish, or stop it", spec.queue).into();
            return Err(BrokerError::Backend { product: PRODUCT, action: "read the dead letters", source });
        }
        sleep(BACKOFF).await;
    }
}

/// The consumer count shows readers that take no lock. The exclusive queue decides between two that start together.
async fn try_lock(channel: &Channel, queue: &ShortString) -> Result<bool, lapin::Error> {
    if declare_passive(channel, queue).await?.consumer_count() > 0 {
        return Ok(false);
    }
    if let Ok(lock) = name(&format!("{queue}.lock"), "the queue's name") {
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("classic".into()));
        let options = QueueDeclareOptions { exclusive: true, ..QueueDeclareOptions::default() };
        channel.queue_declare(lock, options, arguments).await?;
    }
    Ok(true)
}
