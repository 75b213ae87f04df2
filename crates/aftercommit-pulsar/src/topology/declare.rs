use std::thread::sleep;
use std::time::Duration;

use aftercommit_core::{BrokerError, Subscription};
use serde_json::Value;

use super::admin::{Api, ApiResponse, with_api};
use super::inspect::{is_subscribed, partitions_of, unexpected};
use super::names;
use super::topic::{Topic, escaped};
use crate::config::Config;

/// How often a subscription is tried that somebody else makes at the same time.
const MAX_ATTEMPTS: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Makes the topic and those beside it, each with its subscription, which begins at the oldest message there is.
///
/// # Cancel safety
/// A dropped future leaves the requests to their end.
pub(crate) async fn declare(config: &Config, subscription: &Subscription) -> Result<(), BrokerError> {
    let names = names(config, subscription)?;
    let partitions = config.partitions;
    with_api(config, move |api| {
        for (place, partitions) in [(&names.source, partitions), (&names.retry, None), (&names.dead, None)] {
            // The topic first: making a subscription may make one of the broker's choice.
            topic(api, &place.topic, partitions)?;
            subscribed(api, &place.topic, &place.subscription)?;
        }
        Ok(())
    })
    .await
}

/// `wanted`: as many partitions; `None`: none where it is made, any where it is there.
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
        // Somebody else was quicker.
        ApiResponse::Exists => match partitions_of(api, topic)? {
            Some(found) => check_partitions(topic, wanted, found),
            None => Err(unexpected(topic, ApiResponse::Exists)),
        },
        response => Err(unexpected(topic, response)),
    }
}

fn check_partitions(topic: &Topic, wanted: Option<u32>, found: u32) -> Result<(), BrokerError> {
    match wanted {
        Some(wanted) if wanted != found => {
            let reason =
                format!("it has {found} partitions (0 is a topic without), and {wanted} are configured");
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
            // While somebody else makes it, it cannot be made, and is not there yet.
            ApiResponse::Invalid(_) if attempts < MAX_ATTEMPTS => sleep(RETRY_INTERVAL),
            response => return Err(unexpected(topic, response)),
        }
        attempts += 1;
    }
}
