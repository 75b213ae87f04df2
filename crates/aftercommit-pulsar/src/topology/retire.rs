//! Deletes a subscription, and its retry and dead-letter topics.

use aftercommit_core::{BrokerError, Subscription};

use super::admin::{Api, ApiResponse, with_api};
use super::inspect::{is_subscribed, partitions_of, unexpected};
use super::settings::subscription_place;
use super::{Location, Names, names};
use crate::config::Config;
use crate::error::PRODUCT;
use crate::topic::{Topic, escaped};

/// If the future is dropped, the requests still run to completion.
pub(crate) async fn retire(config: &Config, subscription: &Subscription) -> Result<(), BrokerError> {
    let Names { source, retry, dead } = names(config, subscription)?;
    let has_own_topics = subscription.has_failures_at_broker();
    with_api(config, move |api| {
        let permission = format!("grant this role consume on {}", source.topic.place());
        unsubscribe(api, &source).map_err(|error| with_fix(error, &permission))?;
        for topic in [retry.topic, dead.topic] {
            let deleted = match partitions_of(api, &topic) {
                Ok(Some(partitions)) => delete_topic(api, &topic, partitions),
                Ok(None) => Ok(()),
                // The broker checks the permission even for a missing topic, and such a consumer usually never had these.
                Err(BrokerError::Denied { .. }) if !has_own_topics => Ok(()),
                Err(error) => Err(error),
            };
            let permission = format!("deleting {} needs the token of a tenant administrator", topic.place());
            deleted.map_err(|error| with_fix(error, &permission))?;
        }
        Ok(())
    })
    .await
}

/// Without force, because a disconnected consumer would subscribe again, and so create the subscription.
fn unsubscribe(api: &Api, source: &Location) -> Result<(), BrokerError> {
    let Location { topic, subscription, .. } = source;
    if partitions_of(api, topic)?.is_none() || !is_subscribed(api, topic, subscription)? {
        return Ok(());
    }
    let reason = match api.delete(&format!("{}/subscription/{}", topic.path(), escaped(subscription)))? {
        ApiResponse::Done(_) => return Ok(()),
        // One partition lacked it, and the others have deleted it.
        ApiResponse::Missing(_) if !is_subscribed(api, topic, subscription)? => return Ok(()),
        ApiResponse::Missing(reason) | ApiResponse::Invalid(reason) => reason,
        response @ ApiResponse::Exists => return Err(unexpected(topic, response)),
    };
    let source =
        format!("{} remains ({reason}); stop its consumers", subscription_place(topic, subscription));
    Err(BrokerError::Backend { product: PRODUCT, action: "delete a subscription", source: source.into() })
}

/// With force, because the topic has a subscription, and may have idle producers.
fn delete_topic(api: &Api, topic: &Topic, partitions: u32) -> Result<(), BrokerError> {
    let suffix = if partitions > 0 { "/partitions" } else { "" };
    match api.delete(&format!("{}{suffix}?force=true", topic.path()))? {
        ApiResponse::Done(_) | ApiResponse::Missing(_) => Ok(()),
        response => Err(unexpected(topic, response)),
    }
}

fn with_fix(mut error: BrokerError, fix: &str) -> BrokerError {
    if let BrokerError::Denied { reason, .. } = &mut error {
        *reason = format!("{reason}; {fix}");
    }
    error
}
