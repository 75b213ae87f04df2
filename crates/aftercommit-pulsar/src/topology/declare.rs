use std::thread::sleep;
use std::time::Duration;

use aftercommit_core::{BrokerError, Subscription};
use serde_json::Value;

use super::admin::{Api, ApiResponse, with_api};
use super::inspect::{is_subscribed, partitions_of, unexpected};
use super::names;
use crate::config::Config;
use crate::topic::{Topic, escaped};

/// How often to try creating a subscription that another client is creating concurrently.
const MAX_ATTEMPTS: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Creates the topics that the consumer needs, each with a subscription that starts at the oldest message. If the
/// future is dropped, the requests still run to completion.
pub(crate) async fn declare(config: &Config, subscription: &Subscription) -> Result<(), BrokerError> {
    let names = names(config, subscription)?;
    let mut places = vec![(names.source, config.partitions)];
    if subscription.has_failures_at_broker() {
        places.extend([(names.retry, None), (names.dead, None)]);
    }
    with_api(config, move |api| {
        for (place, partitions) in places {
            // The topic first: creating a subscription could auto-create it with the broker's defaults.
            topic(api, &place.topic, partitions)?;
            // On a non-persistent topic, only a connecting consumer can create a subscription.
            if place.topic.is_persistent() {
                subscribed(api, &place.topic, &place.subscription)?;
            }
        }
        Ok(())
    })
    .await
}

/// `wanted` is the partition count. `None` creates a non-partitioned topic and accepts any existing one.
fn topic(api: &Api, topic: &Topic, wanted: Option<u32>) -> Result<(), BrokerError> {
    if let Some(found) = partitions_of(api, topic)? {
        return check_partitions(topic, wanted, found);
    }
    let path = topic.path();
    let created = match wanted {
        Some(number) => api.put(&format!("{path}/partitions"), Some(&Value::from(number)))?,
        None => api.put(&path, None)?,
    };
    match created {
        ApiResponse::Done(_) => Ok(()),
        // Another client has just created it.
        ApiResponse::Exists => match partitions_of(api, topic)? {
            Some(found) => check_partitions(topic, wanted, found),
            None => Err(api.unreachable(format!("{} is still being created", topic.place()), None)),
        },
        // A new standalone broker accepts requests before it has created this namespace.
        ApiResponse::Missing(reason) if topic.namespace_path() == "namespaces/public/default" => {
            Err(api.unreachable(format!("the namespace public/default does not exist yet: {reason}"), None))
        }
        response => Err(unexpected(topic, response)),
    }
}

fn check_partitions(topic: &Topic, wanted: Option<u32>, found: u32) -> Result<(), BrokerError> {
    match wanted {
        Some(wanted) if wanted != found => {
            let reason =
                format!("it has {found} partitions (0 means not partitioned), but {wanted} are configured");
            Err(BrokerError::Topology { place: topic.place(), reason, source: None })
        }
        _ => Ok(()),
    }
}

fn subscribed(api: &Api, topic: &Topic, subscription: &str) -> Result<(), BrokerError> {
    let path = format!("{}/subscription/{}", topic.path(), escaped(subscription));
    let mut attempts = 1;
    loop {
        match api.put(&path, Some(&Value::from("earliest")))? {
            ApiResponse::Done(_) | ApiResponse::Exists => return Ok(()),
            _ if is_subscribed(api, topic, subscription)? => return Ok(()),
            // While another client is creating it or the topic, the request is rejected although it does not exist yet.
            ApiResponse::Invalid(_) | ApiResponse::Missing(_) if attempts < MAX_ATTEMPTS => {
                sleep(RETRY_INTERVAL)
            }
            response => return Err(unexpected(topic, response)),
        }
        attempts += 1;
    }
}
