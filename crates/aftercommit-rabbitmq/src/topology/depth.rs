//! Counts the messages that a queue has not delivered yet.

use std::sync::Arc;

use aftercommit_core::BrokerError;

use super::admin::queue_json;
use super::{declare_passive, name};
use crate::client::Client;
use crate::config::Config;
use crate::error::{code, operation_failed, reply_code};

/// Returns `None` if this user may not ask. Cancel safe.
pub(crate) async fn ready(config: &Arc<Config>, queue: &str) -> Result<Option<u64>, BrokerError> {
    let name = name(queue, "the queue's name")?;
    let client = Client::open(config, "lag").await?;
    let declared = client.on_channel(config, async |channel| declare_passive(channel, &name).await).await;
    client.close(None).await;
    match declared? {
        Ok(declared) => Ok(Some(declared.message_count().into())),
        // Since RabbitMQ 4.2.6 a passive declare needs a permission that consuming does not.
        Err(error) if reply_code(&error) == Some(code::ACCESS_REFUSED) => {
            Ok(queue_json(config, queue).await.and_then(|json| json["messages_ready"].as_u64()))
        }
        Err(error) => Err(operation_failed(
            &config.address(),
            || format!("queue {queue}"),
            "read the queue's depth",
            error,
        )),
    }
}
