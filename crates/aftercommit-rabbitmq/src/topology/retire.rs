//! Removes a binding, or all queues of a subscription. All functions are cancel safe.

use std::collections::BTreeSet;
use std::sync::Arc;

use aftercommit_core::{Binding, BrokerError, Subscription};
use lapin::options::QueueDeleteOptions;
use lapin::types::FieldTable;
use tokio::task::spawn_blocking;
use tracing::{debug, warn};

use super::admin::Api;
use super::tier::{is_tier, tier_prefix, tier_queue};
use super::{MAX_NAME_LEN, dead_letter_queue, name};
use crate::client::Client;
use crate::config::Config;
use crate::error::{code, operation_failed, reply_code};

pub(crate) async fn unbind(config: &Config, queue: &str, binding: &Binding) -> Result<(), BrokerError> {
    // The default exchange has no binding that could be added or removed.
    if binding.from.is_empty() {
        return Ok(());
    }
    let from = name(&binding.from, "an exchange's name")?;
    let to = name(queue, "the queue's name")?;
    let key = name(&binding.key, "a binding's key")?;
    let client = Client::open(config, "topology").await?;
    let unbound = client
        .on_channel(config, async |channel| channel.queue_unbind(to, from, key, FieldTable::default()).await)
        .await;
    client.close(None).await;
    match unbound? {
        Err(error) if reply_code(&error) != Some(code::NOT_FOUND) => {
            let place = || format!("binding of queue {queue} to exchange {}", binding.from);
            let error = operation_failed(&config.address(), place, "unbind a queue", error);
            Err(with_permission(
                error,
                &format!("write on queue {queue} and read on exchange {}", binding.from),
            ))
        }
        _ => Ok(()),
    }
}

pub(crate) async fn retire(config: &Arc<Config>, subscription: &Subscription) -> Result<(), BrokerError> {
    let failure_queues = failure_queues(config, subscription).await;
    let client = Client::open(config, "topology").await?;
    let deleted = delete_all(config, &client, subscription, &failure_queues).await;
    client.close(None).await;
    deleted
}

async fn delete_all(
    config: &Config,
    client: &Client,
    subscription: &Subscription,
    failure_queues: &BTreeSet<String>,
) -> Result<(), BrokerError> {
    delete(config, client, &subscription.source).await?;
    for queue in failure_queues {
        match delete(config, client, queue).await {
            // The broker checks the permission even for a missing queue, and such a consumer usually never had these.
            Err(error @ BrokerError::Denied { .. }) if !subscription.has_failures_at_broker() => {
                debug!(queue, %error, "skipping a queue that this user may not delete");
            }
            deleted => deleted?,
        }
    }
    Ok(())
}

/// The dead-letter queue and tiers that may exist. With failures in the database, an earlier deployment may have left them.
async fn failure_queues(config: &Arc<Config>, subscription: &Subscription) -> BTreeSet<String> {
    let mut queues = BTreeSet::from([dead_letter_queue(subscription)]);
    queues.extend(subscription.retry.tiers().into_iter().map(|delay| tier_queue(subscription, delay)));
    let listed = listed_queues(config, tier_prefix(subscription)).await;
    queues.extend(listed.into_iter().filter(|queue| is_tier(subscription, queue)));
    queues.retain(|queue| queue.len() <= MAX_NAME_LEN);
    queues
}

/// AMQP cannot list queues, so only the management API shows the tiers of an earlier retry policy.
async fn listed_queues(config: &Arc<Config>, prefix: String) -> Vec<String> {
    let config = Arc::clone(config);
    let listing = spawn_blocking(move || {
        let Some(management) = &config.management else { return Vec::new() };
        Api::new(&config, management).and_then(|api| api.queue_names(&prefix)).unwrap_or_else(|error| {
            warn!(prefix, %error, "failed to list the retry tiers; delete those of earlier retry policies yourself");
            Vec::new()
        })
    });
    listing.await.unwrap_or_default()
}

/// The broker accepts the deletion of a missing queue.
async fn delete(config: &Config, client: &Client, queue: &str) -> Result<(), BrokerError> {
    let name = name(queue, "the queue's name")?;
    let deleted = client
        .on_channel(config, async |channel| channel.queue_delete(name, QueueDeleteOptions::default()).await)
        .await?;
    deleted.map(drop).map_err(|error| {
        let error = operation_failed(&config.address(), || format!("queue {queue}"), "delete a queue", error);
        with_permission(error, &format!("configure on queue {queue}"))
    })
}

fn with_permission(mut error: BrokerError, permission: &str) -> BrokerError {
    if let BrokerError::Denied { reason, .. } = &mut error {
        *reason = format!("{reason}; grant this user {permission} with rabbitmqctl set_permissions");
    }
    error
}
