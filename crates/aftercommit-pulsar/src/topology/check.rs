//! Checks, without changing anything, for settings that break the delivery guarantee.

use aftercommit_core::{BrokerError, Finding, Subscription};

use super::admin::{Api, with_api};
use super::inspect::{is_subscribed, partitions_of};
use super::settings::{Delays, Settings, subscription_place};
use super::{Location, Names, backlog, findings, names};
use crate::config::{Config, SubscriptionType};
use crate::message::with_max_jitter;

const DECLARE: &str = "declare the subscription, as a consumer does at startup by default, or create it with your provisioning tools";

pub(crate) async fn check(
    config: &Config,
    subscription: &Subscription,
    is_operator: bool,
) -> Result<Vec<Finding>, BrokerError> {
    let names = names(config, subscription)?;
    let inbox = subscription.inbox_retention;
    let (kind, requires_order) = (config.requested_type(subscription), subscription.requires_order);
    let dedup_window = inbox.unwrap_or(config.dedup_window);
    let mut settings = Config { dedup_window, subscription_type: kind, ..config.clone() };
    let longest = subscription.retry.tiers().last().copied().map(with_max_jitter);
    let has_own_topics = subscription.has_failures_at_broker();
    let subscription = subscription.clone();
    with_api(config, move |api| {
        let Names { source, retry, dead } = &names;
        let mut found = Vec::new();
        found.extend(kind.filter(|_| requires_order).and_then(|kind| findings::order(&source.topic.place(), kind)));
        let partitions = check_exists(api, source, &mut found)?;
        if !source.topic.is_persistent() {
            found.push(Finding::risk(source.topic.place(), findings::NON_PERSISTENT, "use a persistent topic"));
        } else if let Some(partitions) = partitions {
            let applied = Settings::of(api, &source.topic)?;
            let applied = applied.with_members(api, &source.topic, partitions, &source.subscription)?;
            // An ordered consumer's URL names no type, so an operator who uses it is not in conflict with that consumer.
            if is_operator && applied.type_in_use.as_deref() == Some(SubscriptionType::Failover.as_str()) {
                settings.subscription_type.get_or_insert(SubscriptionType::Failover);
            }
            found.extend(findings::source(&source.topic.place(), &applied, &settings, &subscription));
            found.extend(inbox.and_then(|inbox| findings::replay(&source.topic.place(), &applied, inbox)));
        }
        if has_own_topics && let Some(partitions) = check_exists(api, retry, &mut found)? {
            if partitions > 0 {
                let what = "it is partitioned, but the retry topic is read as a single partition";
                found.push(Finding::refuse(retry.topic.place(), what, "recreate it as a non-partitioned topic"));
            }
            let applied = Settings::of(api, &retry.topic)?;
            let delays = Delays::of(api, &retry.topic)?;
            found.extend(findings::retry(&retry.topic.place(), &applied, delays, longest));
        }
        if has_own_topics && check_exists(api, dead, &mut found)?.is_some() {
            found.extend(findings::dead_letters(&dead.topic.place(), &Settings::of(api, &dead.topic)?));
        }
        if let Some(reason) = api.first_refusal.get() {
            let what = format!("not all policies and statistics can be read ({reason}): an expiry or a quota that loses messages would not be noticed");
            let fix = "if this role lacks a permission, run `aftercommit doctor` with an administrator's token";
            found.push(Finding::unchecked(source.topic.place(), what, fix));
        }
        Ok(found)
    })
    .await
}

/// With failures in the database: reports a retry topic that cannot be deleted yet, or that this role cannot see.
pub(crate) async fn undrained(
    config: &Config,
    subscription: &Subscription,
) -> Result<Option<Finding>, BrokerError> {
    let Location { topic, subscription, .. } = names(config, subscription)?.retry;
    let fix = "keep the retry topic, and consume on it, until the consumer has drained it";
    match backlog(config, &topic, &subscription).await {
        Ok(0) | Err(BrokerError::Topology { .. }) => Ok(None),
        Ok(backlog) => {
            let what = format!("retries of an earlier deployment remain: its backlog is {backlog}");
            Ok(Some(Finding::warn(topic.place(), what, fix)))
        }
        Err(BrokerError::Denied { .. }) => {
            let what =
                "this role cannot see it: if an earlier deployment left retries there, they are not handled";
            Ok(Some(Finding::unchecked(topic.place(), what, fix)))
        }
        Err(error) => Err(error),
    }
}

/// Returns the partition count if the topic exists, and adds a finding for a missing topic or subscription.
fn check_exists(api: &Api, place: &Location, found: &mut Vec<Finding>) -> Result<Option<u32>, BrokerError> {
    let Location { topic, subscription, .. } = place;
    let partitions = partitions_of(api, topic)?;
    if partitions.is_none() {
        let what = "it is missing: nothing can be published to it or consumed from it";
        found.push(Finding::refuse(topic.place(), what, DECLARE));
    } else if topic.is_persistent() && !is_subscribed(api, topic, subscription)? {
        let what = "it is missing: messages published now are not retained for it";
        found.push(Finding::refuse(subscription_place(topic, subscription), what, DECLARE));
    }
    Ok(partitions)
}
