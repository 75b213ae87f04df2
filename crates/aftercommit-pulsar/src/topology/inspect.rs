use aftercommit_core::BrokerError;
use serde_json::Value;
use url::form_urlencoded::byte_serialize;

use super::admin::{Api, ApiResponse, with_api};
use super::topic::Topic;
use crate::config::Config;
use crate::source::entries::EntryId;

/// How many partitions a topic has, 0 for one without; `None`: there is no such topic. Makes nothing, which Pulsar's own
/// protocol would.
///
/// # Cancel safety
/// Cancel safe.
pub(crate) async fn partitions(config: &Config, topic: &Topic) -> Result<Option<u32>, BrokerError> {
    let topic = topic.clone();
    with_api(config, move |api| partitions_of(api, &topic)).await
}

/// How many partitions a topic has, 0 for one without. Fails with [`BrokerError::Topology`] if the topic or its
/// subscription is missing: subscribing would make them.
///
/// # Cancel safety
/// Cancel safe.
pub(crate) async fn exists(config: &Config, topic: &Topic, subscription: &str) -> Result<u32, BrokerError> {
    let (topic, subscription) = (topic.clone(), subscription.to_owned());
    with_api(config, move |api| both_exist(api, &topic, &subscription)).await
}

/// Whether a subscription is there.
///
/// # Cancel safety
/// Cancel safe.
pub(crate) async fn has_subscription(
    config: &Config,
    topic: &Topic,
    subscription: &str,
) -> Result<bool, BrokerError> {
    let (topic, subscription) = (topic.clone(), subscription.to_owned());
    with_api(config, move |api| is_subscribed(api, &topic, &subscription)).await
}

/// How far a subscription was read: what comes before this entry was sent to a member, or is about to be. The broker forgets it when
/// it ends, and when the topic is moved. `None`: it does not say. Fails as [`exists`] does.
///
/// # Cancel safety
/// Cancel safe.
pub(crate) async fn read_up_to(
    config: &Config,
    topic: &Topic,
    subscription: &str,
) -> Result<Option<EntryId>, BrokerError> {
    let (topic, subscription) = (topic.clone(), subscription.to_owned());
    with_api(config, move |api| {
        both_exist(api, &topic, &subscription)?;
        match api.get(&format!("{}/internalStats", topic.path()))? {
            ApiResponse::Done(stats) => Ok(read_position(&stats, &subscription)),
            ApiResponse::Missing(_) => Err(missing(topic.place())),
            ApiResponse::Invalid(reason) => Err(api.unreachable(reason, None)),
            response @ ApiResponse::Exists => Err(unexpected(&topic, response)),
        }
    })
    .await
}

/// The broker's storage knows subscriptions by names as they are in forms of web pages.
pub(super) fn read_position(stats: &Value, subscription: &str) -> Option<EntryId> {
    let name: String = byte_serialize(subscription.as_bytes()).collect();
    let (ledger, entry) = stats["cursors"][name]["readPosition"].as_str()?.split_once(':')?;
    // Before the first entry, it is at -1.
    let entry = entry.parse::<i64>().ok()?;
    Some(EntryId { ledger: ledger.parse().ok()?, entry: u64::try_from(entry).unwrap_or(0) })
}

pub(super) fn both_exist(api: &Api, topic: &Topic, subscription: &str) -> Result<u32, BrokerError> {
    let Some(partitions) = partitions_of(api, topic)? else { return Err(missing(topic.place())) };
    if !is_subscribed(api, topic, subscription)? {
        return Err(missing(format!("subscription {subscription} of {}", topic.place())));
    }
    Ok(partitions)
}

/// Fails with [`BrokerError::Denied`] if the cluster does not take us for who we say we are.
///
/// # Cancel safety
/// Cancel safe.
pub(crate) async fn authenticate(config: &Config) -> Result<(), BrokerError> {
    with_api(config, Api::authenticate).await
}

/// What a publisher must know of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// 0: a topic without.
    pub(crate) partitions: u32,
    /// The topic's own limit, in bytes.
    pub(crate) max_message_size: Option<usize>,
}

/// `None`: there is no such topic.
///
/// # Cancel safety
/// Cancel safe.
pub(crate) async fn target(config: &Config, topic: &Topic) -> Result<Option<Target>, BrokerError> {
    let topic = topic.clone();
    with_api(config, move |api| {
        let Some(partitions) = partitions_of(api, &topic)? else { return Ok(None) };
        let max_message_size = api.policy(&format!("{}/maxMessageSize?applied=true", topic.path()))?;
        let max_message_size = max_message_size.and_then(|limit| limit.as_u64()).filter(|bytes| *bytes > 0);
        Ok(Some(Target {
            partitions,
            max_message_size: max_message_size.and_then(|bytes| usize::try_from(bytes).ok()),
        }))
    })
    .await
}

pub(super) fn missing(place: String) -> BrokerError {
    let reason = "it does not exist: declare the subscription, or make it as your operators do".to_owned();
    BrokerError::Topology { place, reason, source: None }
}

pub(super) fn partitions_of(api: &Api, topic: &Topic) -> Result<Option<u32>, BrokerError> {
    match api.get(&format!("{}/partitions?checkAllowAutoCreation=false", topic.path()))? {
        ApiResponse::Done(json) => {
            Ok(Some(json["partitions"].as_u64().and_then(|number| u32::try_from(number).ok()).unwrap_or(0)))
        }
        ApiResponse::Missing(_) => Ok(None),
        response => Err(unexpected(topic, response)),
    }
}

pub(super) fn is_subscribed(api: &Api, topic: &Topic, subscription: &str) -> Result<bool, BrokerError> {
    match api.get(&format!("{}/subscriptions", topic.path()))? {
        ApiResponse::Done(Value::Array(names)) => {
            Ok(names.iter().any(|name| name.as_str() == Some(subscription)))
        }
        ApiResponse::Missing(_) => Ok(false),
        // The name was in order before: no broker has the topic at the moment, since it is moved or a broker has just started.
        ApiResponse::Invalid(reason) => Err(api.unreachable(reason, None)),
        response => Err(unexpected(topic, response)),
    }
}

/// An answer that says no, for another reason than that something is missing.
pub(super) fn unexpected(topic: &Topic, response: ApiResponse) -> BrokerError {
    let reason = match response {
        ApiResponse::Invalid(reason) | ApiResponse::Missing(reason) => reason,
        ApiResponse::Exists => "it exists with other settings".to_owned(),
        ApiResponse::Done(_) => "the REST API answered what this client does not know".to_owned(),
    };
    BrokerError::Topology { place: topic.place(), reason, source: None }
}
