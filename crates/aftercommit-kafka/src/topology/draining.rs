//! Findings about the retry tiers that remain after a switch to failures in the database.

use std::time::Duration;

use aftercommit_core::driver::progress::Position;
use aftercommit_core::{BrokerError, Finding, Subscription};

use super::group;
use super::inspect::{describe, exists, place};
use super::lag::measure;
use super::retries::{former, retry};
use crate::client::coordinator::group_client;
use crate::client::drop_in_background;
use crate::client::link::Link;
use crate::config::Config;
use crate::error::reason;

const KEEP: &str = "keep the retry topics, and Read on them, until the consumer has drained them";

/// Names the tiers that cannot be deleted yet.
pub(super) fn undrained_tiers(link: &Link, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
    let (config, metadata) = (link.config(), link.metadata(None)?);
    let tiers =
        Vec::from_iter(metadata.topics().iter().filter(|topic| former(subscription, topic.name()).is_some()));
    if tiers.is_empty() {
        return Ok(Vec::new());
    }
    let client = group_client(config, &group(config, subscription))?;
    let findings = Vec::from_iter(tiers.into_iter().filter_map(|tier| {
        let place = place(tier.name());
        let positions =
            measure(&client, &[(tier.name().to_owned(), describe(tier).partitions)], config.request_timeout);
        match positions.map(|positions| positions.iter().map(Position::lag).sum::<u64>()) {
            Ok(0) => None,
            Ok(lag) => Some(Finding::warn(
                place,
                format!("retries of an earlier deployment remain: its lag is {lag}"),
                KEEP,
            )),
            Err(error) => {
                Some(Finding::unchecked(place, format!("failed to read its lag: {}", reason(&error)), KEEP))
            }
        }
    }));
    drop_in_background("kafka lag close", Some(client));
    Ok(findings)
}

/// Without Describe, the broker does not reveal whether a tier exists. Cancel safe.
pub(crate) async fn hidden_tiers(config: &Config, subscription: &Subscription) -> Option<Finding> {
    let topic = retry(subscription, Duration::ZERO).topic;
    let what = "this user cannot see it: if an earlier deployment left retries there, they are not handled";
    let is_hidden = !subscription.has_failures_at_broker()
        && matches!(exists(config, &topic).await, Err(BrokerError::Denied { .. }));
    is_hidden.then(|| Finding::unchecked(place(&topic), what, KEEP))
}
