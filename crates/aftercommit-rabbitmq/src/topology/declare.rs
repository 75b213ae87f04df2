use std::sync::Arc;

use aftercommit_core::{Binding, BrokerError, Subscription};
use lapin::options::{ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Channel, ExchangeKind};
use tracing::{debug, warn};

use super::declaration::SINGLE_ACTIVE;
use super::inspect::is_known_unbound;
use super::replicas::{GROUP_SIZES, group_size};
use super::tier::{Tier, return_route, tiers};
use super::{check_settings, dead_letter_queue, declare_passive, look_up_exchange, name};
use crate::client::Client;
use crate::config::{Config, QueueType};
use crate::error::{code, operation_failed, reply_code};

/// Creates the queues that the subscription needs, missing exchanges and bindings.
pub(crate) async fn declare(config: &Arc<Config>, subscription: &Subscription) -> Result<(), BrokerError> {
    check_settings(subscription)?;
    let client = Client::open(config, "topology").await?;
    let declared = declare_all(config, &client, subscription).await;
    client.close(None).await;
    declared
}

async fn declare_all(
    config: &Arc<Config>,
    client: &Client,
    subscription: &Subscription,
) -> Result<(), BrokerError> {
    source_queue(config, client, subscription).await?;
    if subscription.has_failures_at_broker() {
        failure_queues(config, client, subscription).await?;
    }
    for binding in &subscription.bindings {
        exchange(config, client, &binding.from).await?;
        match bind(config, client, &subscription.source, binding).await {
            // Binding needs the write permission, even if the binding exists. The check reports one that cannot be seen.
            Err(error @ BrokerError::Denied { .. }) if !subscription.has_failures_at_broker() => {
                if is_known_unbound(config, &subscription.source, binding).await {
                    return Err(error);
                }
                debug!(queue = subscription.source, %error, "using the existing bindings");
            }
            bound => bound?,
        }
    }
    Ok(())
}

/// An exchange that this user may not look up counts as present. Cancel safe.
pub(crate) async fn lacks_exchange(config: &Config, exchange: &str) -> Result<bool, BrokerError> {
    let name = name(exchange, "an exchange's name")?;
    let client = Client::open(config, "lookup").await?;
    let found = client.on_channel(config, async |channel| look_up_exchange(channel, &name).await).await;
    client.close(None).await;
    Ok(found?.is_err_and(|error| reply_code(&error) == Some(code::NOT_FOUND)))
}

pub(crate) async fn restore_binding(
    config: &Config,
    queue: &str,
    binding: &Binding,
) -> Result<(), BrokerError> {
    let client = Client::open(config, "topology").await?;
    let bound = bind(config, &client, queue, binding).await;
    client.close(None).await;
    bound
}

/// Creates the dead-letter queue and the retry tiers.
async fn failure_queues(
    config: &Arc<Config>,
    client: &Client,
    subscription: &Subscription,
) -> Result<(), BrokerError> {
    let size = group_size(config, &subscription.source).await;
    // Always a quorum queue, because a dead letter may be the only copy of a message.
    let dead = with_group_size(&unlimited(client, QueueType::Quorum), size);
    first_accepted(config, client, &dead_letter_queue(subscription), dead).await?;
    for tier in tiers(subscription)? {
        let arguments = with_group_size(&[tier_arguments(&tier, &subscription.source)], size);
        first_accepted(config, client, &tier.queue, arguments).await?;
    }
    Ok(())
}

/// Creates a missing source queue. An existing one is used as it is, because it may belong to another team.
async fn source_queue(config: &Config, client: &Client, of: &Subscription) -> Result<(), BrokerError> {
    let source = &of.source;
    let error = match create_source_queue(config, client, of).await {
        Err(error @ (BrokerError::Topology { .. } | BrokerError::Denied { .. })) => error,
        declared => return declared,
    };
    let name = name(source, "the queue's name")?;
    let found = client.on_channel(config, async |channel| declare_passive(channel, &name).await).await?;
    // RabbitMQ 4.2.6 denies a passive declare without the configure permission. Subscribing fails if it is missing.
    if found.is_err_and(|passive| reply_code(&passive) != Some(code::ACCESS_REFUSED)) {
        return Err(error);
    }
    warn!(
        queue = source, %error,
        "using the existing queue as it is; the startup check verifies its settings"
    );
    Ok(())
}

async fn create_source_queue(config: &Config, client: &Client, of: &Subscription) -> Result<(), BrokerError> {
    let mut variants = unlimited(client, config.queue_type);
    if of.requires_order || config.single_active_consumer == Some(true) {
        for arguments in &mut variants {
            arguments.insert(SINGLE_ACTIVE.into(), AMQPValue::Boolean(true));
        }
    }
    first_accepted(config, client, &of.source, variants).await
}

/// RabbitMQ 4 gives quorum queues a default delivery limit, which `-1` disables.
fn is_unlimited_by_minus_one(client: &Client) -> bool {
    client.captured().server_major().is_some_and(|major| major >= 4)
}

/// The argument variants of a queue without a delivery limit. An existing queue may lack the explicit argument and rely
/// on a policy, which the check inspects.
fn unlimited(client: &Client, queue_type: QueueType) -> Vec<FieldTable> {
    let mut explicit = arguments(queue_type);
    explicit.insert("x-delivery-limit".into(), AMQPValue::LongInt(-1));
    let explicit = (queue_type == QueueType::Quorum && is_unlimited_by_minus_one(client)).then_some(explicit);
    explicit.into_iter().chain([arguments(queue_type)]).collect()
}

/// The variants with `wanted`, then with each other size: a queue that exists keeps the size that it was declared with.
fn with_group_size(variants: &[FieldTable], wanted: Option<i32>) -> Vec<FieldTable> {
    let sizes = [wanted].into_iter().chain(GROUP_SIZES.into_iter().filter(|size| *size != wanted));
    let sized = |size: Option<i32>| {
        variants.iter().cloned().map(move |mut arguments| {
            if let Some(size) = size {
                arguments.insert("x-quorum-initial-group-size".into(), AMQPValue::LongInt(size));
            }
            arguments
        })
    };
    sizes.flat_map(sized).collect()
}

/// Declares a missing queue with the first arguments, and accepts an existing one that has any of them. If it has none, the
/// error is that of the fewest arguments, which names the real difference.
async fn first_accepted(
    config: &Config,
    client: &Client,
    name: &str,
    variants: Vec<FieldTable>,
) -> Result<(), BrokerError> {
    let mut errors = Vec::new();
    for arguments in variants {
        let count = arguments.inner().len();
        match queue(config, client, name, arguments).await {
            Err(error @ BrokerError::Topology { .. }) => errors.push((count, error)),
            declared => return declared,
        }
    }
    errors.into_iter().min_by_key(|(count, _)| *count).map_or(Ok(()), |(_, error)| Err(error))
}

async fn bind(config: &Config, client: &Client, queue: &str, binding: &Binding) -> Result<(), BrokerError> {
    let from = name(&binding.from, "an exchange's name")?;
    let (to, key) = (name(queue, "the queue's name")?, name(&binding.key, "a binding's key")?);
    let bound = client.on_channel(config, async |channel| {
        channel.queue_bind(to, from, key, QueueBindOptions::default(), FieldTable::default()).await
    });
    let place = || format!("binding of queue {queue} to exchange {}", binding.from);
    bound.await?.map_err(|error| operation_failed(&config.address(), place, "bind a queue", error))
}

fn arguments(queue_type: QueueType) -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), AMQPValue::LongString(queue_type.as_str().into()));
    arguments
}

/// Always a quorum queue, because it holds the only copy of a message.
fn tier_arguments(tier: &Tier, source: &str) -> FieldTable {
    let mut arguments = arguments(QueueType::Quorum);
    arguments.insert("x-message-ttl".into(), AMQPValue::LongLongInt(tier.ttl.into()));
    for (key, value, _) in return_route(source) {
        arguments.insert(format!("x-{key}").into(), AMQPValue::LongString(value.into()));
    }
    arguments
}

async fn queue(
    config: &Config,
    client: &Client,
    queue: &str,
    arguments: FieldTable,
) -> Result<(), BrokerError> {
    let name = name(queue, "the queue's name")?;
    let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    let declared =
        client.on_channel(config, async |channel| channel.queue_declare(name, options, arguments).await);
    let place = || format!("queue {queue}");
    declared
        .await?
        .map(|_| ())
        .map_err(|error| operation_failed(&config.address(), place, "declare a queue", error))
}

/// Creates a missing exchange. An existing one is accepted whatever its type, because its publishers own it.
async fn exchange(config: &Config, client: &Client, exchange: &str) -> Result<(), BrokerError> {
    let name = name(exchange, "an exchange's name")?;
    let create = async |channel: &Channel| {
        let durable = ExchangeDeclareOptions { durable: true, ..ExchangeDeclareOptions::default() };
        channel.exchange_declare(name.clone(), ExchangeKind::Topic, durable, FieldTable::default()).await
    };
    let mut found = client.on_channel(config, async |channel| look_up_exchange(channel, &name).await).await?;
    match found.as_ref().err().and_then(reply_code) {
        Some(code::NOT_FOUND) => found = client.on_channel(config, create).await?,
        // RabbitMQ 4.2.6 denies a passive declare without the configure permission. Binding fails if it is missing.
        Some(code::ACCESS_REFUSED) => return Ok(()),
        _ => {}
    }
    let place = || format!("exchange {exchange}");
    found.map_err(|error| operation_failed(&config.address(), place, "declare an exchange", error))
}
