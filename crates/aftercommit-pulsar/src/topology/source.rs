//! The identity and the readers of a subscription, and how long its topics keep messages. All functions are cancel safe.

use std::time::Duration;

use aftercommit_core::{BrokerError, SourceState, Subscription};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::admin::{Api, ApiResponse, with_api};
use super::inspect::{cursor_stats, is_subscribed, partitions_of};
use super::settings::Settings;
use super::{Location, Names, names};
use crate::config::Config;
use crate::topic::Topic;

/// The identity is the creation time of the subscription's cursor in the first partition. A recreated topic has a new cursor too.
pub(crate) async fn state(config: &Config, of: &Subscription) -> Result<SourceState, BrokerError> {
    let Location { topic, subscription, .. } = names(config, of)?.source;
    // Such a topic exists only while it is in use.
    if !topic.is_persistent() {
        return Ok(SourceState::Unknown);
    }
    match with_api(config, move |api| look_up(api, &topic, &subscription)).await {
        // A relay also asks for the sources of other services.
        Err(BrokerError::Denied { .. }) => Ok(SourceState::Unknown),
        state => state,
    }
}

/// Reads the cursors first. A role that may only produce can do that, whereas the broker denies it the list of subscriptions and
/// logs an error.
fn look_up(api: &Api, topic: &Topic, subscription: &str) -> Result<SourceState, BrokerError> {
    let Some(count) = partitions_of(api, topic)? else { return Ok(SourceState::Missing) };
    let first = if count == 0 { topic.clone() } else { topic.partition(0) };
    let info = match api.get(&format!("{}/internal-info", first.path())) {
        Ok(ApiResponse::Done(info)) => info,
        _ => Value::Null,
    };
    // Each broker formats it in its own time zone.
    if let Some(created) = cursor_stats(&info, subscription)["creationDate"].as_str().and_then(parse_time) {
        return Ok(SourceState::Identified(created.unix_timestamp_nanos().to_string()));
    }
    let lacks_cursor = info["cursors"].is_object() && cursor_stats(&info, subscription).is_null();
    match is_subscribed(api, topic, subscription) {
        Ok(true) => Ok(SourceState::Present),
        Ok(false) => Ok(SourceState::Missing),
        Err(BrokerError::Denied { .. }) if lacks_cursor => Ok(SourceState::Missing),
        Err(error) => Err(error),
    }
}

/// The statistics list every connected consumer, also the standbys of a Failover subscription.
pub(crate) async fn has_readers(config: &Config, of: &Subscription) -> Result<Option<bool>, BrokerError> {
    let Location { topic, subscription, .. } = names(config, of)?.source;
    let looking_up = with_api(config, move |api| {
        let Some(count) = partitions_of(api, &topic)? else { return Ok(Some(false)) };
        let kind = if count > 0 { "partitioned-stats" } else { "stats" };
        Ok(match api.get(&format!("{}/{kind}?subscriptionBacklogSize=false", topic.path()))? {
            ApiResponse::Done(stats) => {
                let consumers = stats["subscriptions"][&subscription]["consumers"].as_array();
                Some(consumers.is_some_and(|consumers| !consumers.is_empty()))
            }
            ApiResponse::Missing(_) => Some(false),
            ApiResponse::Exists | ApiResponse::Invalid(_) => None,
        })
    });
    match looking_up.await {
        Err(BrokerError::Denied { .. }) => Ok(None),
        has_readers => has_readers,
    }
}

pub(crate) async fn replay_window(
    config: &Config,
    of: &Subscription,
) -> Result<Option<Duration>, BrokerError> {
    let Names { source, retry, .. } = names(config, of)?;
    let has_retry_topic = of.has_failures_at_broker();
    with_api(config, move |api| {
        let mut topics = Vec::from_iter(source.topic.is_persistent().then_some(source.topic));
        // With failures in the database, one that an earlier deployment left is still read.
        if has_retry_topic || matches!(partitions_of(api, &retry.topic), Ok(Some(_))) {
            topics.push(retry.topic);
        }
        let mut longest = Duration::ZERO;
        for topic in &topics {
            match window(api, topic) {
                Ok(Some(window)) => longest = longest.max(window),
                Err(error) if error.is_retryable() => return Err(error),
                Ok(None) | Err(_) => return Ok(None),
            }
        }
        Ok(Some(longest))
    })
    .await
}

/// The retention is only a minimum: an open ledger and another subscription's backlog keep acknowledged messages for longer.
fn window(api: &Api, topic: &Topic) -> Result<Option<Duration>, BrokerError> {
    let settings = Settings::of(api, topic)?;
    // Downtime alone then makes the consumer start again at the oldest message, however old that is by then.
    let expires = settings.applied_expiry.or(settings.subscription_expiry).is_some();
    let Some(mut window) = settings.retention.filter(|kept| *kept < Duration::MAX && !expires) else {
        return Ok(None);
    };
    let Some(count) = partitions_of(api, topic)? else { return Ok(None) };
    for partition in &topic.partitions(count) {
        let Some(age) = oldest_age(api, partition)? else { return Ok(None) };
        window = window.max(age);
    }
    Ok(Some(window))
}

/// Zero for an empty partition, and `None` if the broker does not tell.
fn oldest_age(api: &Api, partition: &Topic) -> Result<Option<Duration>, BrokerError> {
    let Some(stats) = api.optional(&format!("{}/internalStats", partition.path()))? else { return Ok(None) };
    if stats["numberOfEntries"] == 0 {
        return Ok(Some(Duration::ZERO));
    }
    let oldest = format!("{}/examinemessage?initialPosition=earliest&messagePosition=1", partition.path());
    let headers = api.headers(&oldest).unwrap_or_default();
    let published = headers.get("x-pulsar-publish-time").and_then(|time| parse_time(time.to_str().ok()?));
    Ok(published.map(|at| (OffsetDateTime::now_utc() - at).try_into().unwrap_or_default()))
}

fn parse_time(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok()
}
