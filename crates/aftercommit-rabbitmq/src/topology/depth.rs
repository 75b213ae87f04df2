//! Looks up a queue, and counts its consumers and the messages that it has not delivered yet.

use aftercommit_core::{BrokerError, SourceState};
use lapin::Queue;

use super::admin::queue_json;
use super::replicas::has_leader;
use super::{QueueSettings, declare_passive, name};
use crate::client::Client;
use crate::error::{code, operation_failed, reply_code};

/// Returns `None` if this user may not ask, or the queue may have no leader. Cancel safe.
pub(crate) async fn ready(settings: &QueueSettings, queue: &str) -> Result<Option<u64>, BrokerError> {
    let config = &settings.config;
    let name = name(queue, "the queue's name")?;
    let client = Client::open(config, "lag").await?;
    let declared = client.on_channel(config, async |channel| declare_passive(channel, &name).await).await;
    client.close(None).await;
    match declared? {
        // A quorum queue without a leader reports the same as an empty one without consumers.
        Ok(declared) if declared.message_count() == 0 && declared.consumer_count() == 0 => {
            let json = match queue_json(config, queue).await {
                Some(json) => json,
                None => settings.declared(queue).await,
            };
            Ok((json["type"] == "classic" || has_leader(&json)).then_some(0))
        }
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

/// A queue has no identity, and a new one is always read from its start. Cancel safe.
pub(crate) async fn state(settings: &QueueSettings, queue: &str) -> Result<SourceState, BrokerError> {
    let Err(error) = look_up(settings, queue).await? else { return Ok(SourceState::Present) };
    // A classic queue whose node is down has the same code. The management API still lists it.
    let is_missing =
        reply_code(&error) == Some(code::NOT_FOUND) && queue_json(&settings.config, queue).await.is_none();
    Ok(if is_missing { SourceState::Missing } else { SourceState::Unknown })
}

/// The management API is no fallback, because its statistics still count a consumer for seconds after it has left. Cancel safe.
pub(crate) async fn has_readers(settings: &QueueSettings, queue: &str) -> Result<Option<bool>, BrokerError> {
    let error = match look_up(settings, queue).await? {
        Ok(declared) => return Ok(Some(declared.consumer_count() > 0)),
        Err(error) => error,
    };
    match reply_code(&error) {
        Some(code::NOT_FOUND) => Ok(Some(false)),
        Some(code::ACCESS_REFUSED | code::RESOURCE_LOCKED) => Ok(None),
        _ => {
            let place = || format!("queue {queue}");
            Err(operation_failed(&settings.config.address(), place, "count the queue's consumers", error))
        }
    }
}

async fn look_up(settings: &QueueSettings, queue: &str) -> Result<lapin::Result<Queue>, BrokerError> {
    let client = Client::open(&settings.config, "lookup").await?;
    let declared = settings.look_up(&client, queue).await;
    client.close(None).await;
    declared
}
