//! The read-only startup check for settings that break the delivery guarantee.

use std::time::Duration;

use aftercommit_core::{BrokerError, Finding, Subscription};
use rdkafka::metadata::MetadataTopic;

use super::admin::Admin;
use super::draining::undrained_tiers;
use super::findings;
use super::inspect::{expected_in, inspect_expected, place};
use super::replication::Replication;
use super::retries::{Retry, former, retries};
use super::settings::Settings;
use super::{check_names, dead_letter_topic};
use crate::client::link::{Link, with_link};
use crate::config::{Config, Start};

pub(crate) async fn check(config: &Config, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
    check_names(subscription)?;
    let mut subscription = subscription.clone();
    if config.accept_short_retention {
        subscription = subscription.allow_unsafe_setting("retention.ms");
    }
    with_link(config, move |link| all(link, &subscription)).await
}

pub(crate) async fn replay_window(
    config: &Config,
    of: &Subscription,
) -> Result<Option<Duration>, BrokerError> {
    let subscription = of.clone();
    match with_link(config, move |link| longest_window(link, &subscription)).await {
        Err(BrokerError::Topology { .. } | BrokerError::Denied { .. }) => Ok(None),
        window => window,
    }
}

/// The retry tiers count too, because a lost offset there repeats a handled message as well.
fn longest_window(link: &Link, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
    let metadata = link.metadata(None)?;
    if expected_in(link, &metadata, &subscription.source)?.is_none() {
        return Ok(None);
    }
    let admin = Admin::open(link.config())?;
    let names = metadata.topics().iter().map(MetadataTopic::name);
    let tiers = names.filter(|name| former(subscription, name).is_some());
    let windows = tiers.chain([&*subscription.source]).map(|topic| admin.topic(topic).ok()?.replay_window());
    Ok(windows.collect::<Option<Vec<_>>>().and_then(|windows| windows.into_iter().max()))
}

fn all(link: &Link, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
    let (source, dead) = (subscription.source.as_str(), dead_letter_topic(subscription));
    let mut found = Vec::new();
    let source_info = inspect_expected(link, source)?;
    let dead_info = if subscription.has_failures_at_broker() { inspect_expected(link, &dead)? } else { None };
    if source_info.is_none() {
        found.push(missing(source, "nothing can be consumed"));
    }
    if !subscription.has_failures_at_broker() {
        found.extend(undrained_tiers(link, subscription)?);
    } else if dead_info.is_none() {
        let lost = "messages cannot be dead-lettered and block their partition";
        found.push(missing(&dead, lost));
    }
    let admin = Admin::open(link.config())?;
    let source_settings = source_info.and_then(|_| read_settings(&admin, source, &mut found));
    let dead_settings = dead_info.and_then(|_| read_settings(&admin, &dead, &mut found));
    if source_info.is_some_and(|topic| !topic.has_leaders) {
        found.push(findings::leaderless(&place(source)));
    }
    if link.config().start == Start::Latest {
        found.push(findings::starts_at_end(&place(source)));
    }
    if let (Some(topic), Some(settings)) = (source_info, &source_settings) {
        found.extend(findings::drops(subscription, &place(source), settings));
        let window = subscription.inbox_retention.unwrap_or(link.config().dedup_window);
        found.extend(findings::source(&place(source), topic.replicas, settings, window));
        match any_broker(link, &admin)? {
            Ok(broker) => {
                found.extend(findings::offsets(&place(source), settings, &broker));
                let replay = |inbox| findings::replay(&place(source), settings, &broker, inbox);
                found.extend(subscription.inbox_retention.and_then(replay));
            }
            Err(reason) => found.push(findings::unreadable_broker(&reason)),
        }
    }
    let largest = source_settings.as_ref().and_then(Settings::largest_message);
    let needed = source_info.map_or_else(Replication::default, |topic| {
        Replication::of(topic.replicas, source_settings.as_ref()).inherited(link.config().replication)
    });
    if let Some(topic) = dead_info {
        found.extend(Replication::of(topic.replicas, dead_settings.as_ref()).shortfall(&dead, needed));
    }
    if let (Some(topic), Some(settings)) = (dead_info, &dead_settings) {
        found.extend(findings::dead_letters(&place(&dead), topic.replicas, settings, largest));
    }
    for Retry { topic, delay } in retries(subscription) {
        let Some(info) = inspect_expected(link, &topic)? else {
            found.push(missing(&topic, "failed messages cannot be retried and block their partition"));
            continue;
        };
        if let Some(own) = source_info.filter(|own| own.partitions < info.partitions) {
            let what = findings::unread(info.partitions, own.partitions);
            found.push(Finding::refuse(place(&topic), what, "add partitions to the subscription's topic"));
        }
        let settings = read_settings(&admin, &topic, &mut found);
        found.extend(Replication::of(info.replicas, settings.as_ref()).shortfall(&topic, needed));
        if let Some(settings) = settings {
            if !link.config().accept_short_retention {
                found.extend(findings::short_retention(&place(&topic), &settings, delay));
            }
            found.extend(findings::retries(&place(&topic), info.replicas, &settings, largest, delay));
        }
    }
    Ok(found)
}

fn missing(topic: &str, lost: &str) -> Finding {
    let fix = "declare the subscription, as a consumer does at startup by default, or create the topic with your own tooling";
    Finding::refuse(place(topic), format!("the topic does not exist: {lost}"), fix)
}

fn read_settings(admin: &Admin, topic: &str, found: &mut Vec<Finding>) -> Option<Settings> {
    admin.topic(topic).map_err(|reason| found.push(findings::unreadable(&place(topic), &reason))).ok()
}

/// The settings of any one broker, or why they cannot be read. The checked ones are assumed to be the same across the cluster.
fn any_broker(link: &Link, admin: &Admin) -> Result<Result<Settings, String>, BrokerError> {
    let metadata = link.metadata(None)?;
    let broker = metadata.brokers().first().ok_or_else(|| "no broker is listed".to_owned());
    Ok(broker.and_then(|broker| admin.broker(broker.id())))
}
