//! Finds missing topics, and settings that can lose messages.

use std::collections::HashMap;
use std::time::Duration;

use aftercommit_core::{BrokerError, Finding, Severity, Subscription};

use super::groups::{Group, Groups, check_group};
use super::{Admin, Names, Subscribed, group_command, opt_out, unread};
use crate::client::proto::message_type;
use crate::client::{Client, Route};
use crate::config::Config;
use crate::error::ClientError;
use crate::message::MAX_DELAY;

/// A week, in hours.
const MIN_RETENTION: u64 = 168;

/// The proxy reveals a group's settings only to a member, and joining a missing group can create it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    /// Is about to join its groups anyway.
    Consumer,
    /// Joins no group.
    Operator,
}

pub(crate) async fn check(
    client: &Client,
    subscription: &Subscription,
    caller: Caller,
) -> Result<Vec<Finding>, BrokerError> {
    let names = Names::find(client, subscription).await?;
    let mut findings = check_proxy(client, &names, caller)
        .await
        .map_err(|error| error.into_broker_error("check the topology"))?;
    if names.has_failures_at_broker && subscription.retry.tiers().iter().any(|delay| *delay > MAX_DELAY) {
        let what = "RocketMQ delays a message for less than 24 h, so a longer retry delay is shortened";
        findings.push(Finding::warn(names.retry.place(), what, "use more retries with shorter delays"));
    }
    if subscription.requires_order && client.config.fifo == Some(false) {
        let what = "an ordered subscription needs a FIFO topic, but the URL has fifo=false";
        let fix = format!("remove that key, {}", opt_out(&client.config));
        findings.push(Finding::refuse(names.source.place(), what, fix));
    }
    // Only a warning, because an unseen finding would stop a relay wherever the brokers are not exposed.
    let unchecked = |reason: &str, fix| {
        let what = format!(
            "failed to check durability, retention and %RETRY% topics: {reason}. By default a broker confirms a message before it is \
             on disk, deletes unread messages and dead letters after 72 h, and may start a new group at its newest message"
        );
        Finding::unchecked(format!("cluster {}", client.config.cluster), what, fix)
    };
    match Admin::new(&client.config) {
        None => findings.push(unchecked("the URL has no name server", "add nameserver=HOST:9876 to the URL")),
        Some(admin) => {
            if !names.reads_retries && admin.masters(&names.retry.topic).await.is_ok_and(|on| !on.is_empty())
            {
                let what = "it exists but cannot be read, so retries that wait there are not delivered";
                let fix = "allow Sub on this topic and its group until it is drained, then delete both";
                findings.push(Finding::risk(names.retry.place(), what, fix));
            }
            match check_brokers(&client.config, &admin, &names, subscription).await {
                Ok(found) => findings.extend(found),
                Err(error) => findings
                    .push(unchecked(&error.to_string(), "allow access to the name server and brokers")),
            }
        }
    }
    Ok(findings)
}

/// Returns the routes of the topics that exist, and a refusal for each topic that is missing or has the wrong type.
pub(super) async fn check_topics<'a>(
    client: &Client,
    names: &'a Names,
) -> Result<(Vec<(&'a Subscribed, Route)>, Vec<Finding>), ClientError> {
    let (mut routes, mut findings) = (Vec::new(), Vec::new());
    for subscribed in names.used() {
        let route = match client.route(&subscribed.topic).await {
            Err(error) if error.is_missing_topic() => {
                findings.push(subscribed.missing(&client.config));
                continue;
            }
            route => route?,
        };
        // A source of any type can be read.
        let is_any = subscribed.topic == names.source.topic && subscribed.kind == message_type::NORMAL;
        if !is_any && !names.is_optional(subscribed) {
            findings.extend(subscribed.wrong_type(&client.config, &route));
        }
        routes.push((subscribed, route));
    }
    Ok((routes, findings))
}

async fn check_proxy(client: &Client, names: &Names, caller: Caller) -> Result<Vec<Finding>, ClientError> {
    let config = &client.config;
    let (routes, mut findings) = check_topics(client, names).await?;
    // A subscription with a missing topic is refused anyway.
    if routes.len() < names.used().len() {
        return Ok(findings);
    }
    // Opening the source refuses where necessary. A refusal here would also stop a relay.
    let held = unread(client, names, false)
        .await
        .unwrap_or_else(|error| vec![super::unread::unknown(&names.source.place(), &error)]);
    findings.extend(held.into_iter().map(|found| match found.severity {
        Severity::Refuse => Finding::risk(&found.place, &found.what, found.fix()),
        _ => found,
    }));
    // The caller reports a lack of access to the brokers.
    let groups = match Admin::new(config) {
        Some(admin) => Groups::read(&admin, names).await.ok(),
        None => None,
    };
    for (subscribed @ Subscribed { topic, group, .. }, route) in routes {
        // Reading dead letters adds no deliveries.
        if *topic == names.dead.topic {
            continue;
        }
        let mut settings = groups.as_ref().map(|groups| groups.of(group)).unwrap_or_default();
        if groups.is_none() && caller == Caller::Consumer {
            let tags = if *topic == names.source.topic { &config.tags } else { "*" };
            for broker in &route.brokers {
                let member = client.member(broker, topic, group, tags);
                let session = member.register().await?;
                member.unregister().await;
                let retries = i64::from(session.max_deliveries.wrapping_sub(1));
                settings.push(Group { is_orderly: session.is_orderly, retries });
            }
        }
        if !settings.is_empty() {
            findings.extend(check_group(config, names, subscribed, &route, &settings));
        } else if caller == Caller::Operator {
            let what = "it is not known to exist, and reading its retryMaxTimes could create it; with a low \
                value, the broker moves unprocessed messages to a topic that aftercommit does not read";
            let fix = "create the group or start the consumer, and add nameserver=HOST:9876 to the URL";
            findings.push(Finding::unchecked(format!("consumer group {group}"), what, fix));
        }
    }
    Ok(findings)
}

async fn check_brokers(
    config: &Config,
    admin: &Admin,
    names: &Names,
    subscription: &Subscription,
) -> Result<Vec<Finding>, ClientError> {
    let (mut findings, mut checked) = (Vec::new(), HashMap::new());
    for subscribed in names.used() {
        for master in admin.masters(&subscribed.topic).await? {
            if !checked.contains_key(&master.name) {
                let settings = admin.settings(&master).await?;
                findings.extend(check_settings(subscription, &master.name, &settings));
                checked.insert(master.name.clone(), settings);
            }
            let creates_groups =
                checked[&master.name].get("autoCreateSubscriptionGroup").is_none_or(|it| it == "true");
            if !creates_groups && admin.groups(&master).await?[&subscribed.group].is_null() {
                let command = group_command(config, &subscribed.group, subscribed.kind == message_type::FIFO);
                let (place, what) = (
                    format!("consumer group {}", subscribed.group),
                    format!("it does not exist on {}", master.name),
                );
                findings.push(Finding::refuse(place, what, format!("run `{command}`")));
            }
        }
        let deleted: u64 = admin.positions(subscribed).await?.iter().map(|at| at.deleted_unread()).sum();
        if deleted > 0 {
            let what = format!("the broker deleted {deleted} messages before they were read");
            findings.push(Finding::risk(subscribed.place(), what, "raise fileReservedTime in broker.conf"));
        }
    }
    findings.extend(check_compaction(admin, &names.source, subscription).await?);
    Ok(findings)
}

async fn check_compaction(
    admin: &Admin,
    source: &Subscribed,
    subscription: &Subscription,
) -> Result<Option<Finding>, ClientError> {
    for master in admin.masters(&source.topic).await? {
        match admin.is_compacted(&master, &source.topic).await {
            Ok(false) => {}
            Ok(true) => {
                let what =
                    "it is compacted: older messages with the same RocketMQ keys are deleted, even if unread";
                let fix = "use a topic with cleanup.policy=DELETE";
                return Ok(Some(Finding::drops_messages(
                    subscription,
                    "compaction",
                    source.place(),
                    what,
                    fix,
                )));
            }
            // Not an error, which would discard the findings about the brokers.
            Err(error) => {
                let what =
                    format!("its cleanup.policy cannot be read, so compaction would not be noticed: {error}");
                return Ok(Some(Finding::unchecked(source.place(), what, "allow Get on the topic")));
            }
        }
    }
    Ok(None)
}

fn check_settings(
    subscription: &Subscription,
    broker: &str,
    settings: &HashMap<String, String>,
) -> Vec<Finding> {
    let setting = |name: &str| settings.get(name).map_or("", String::as_str);
    let risk = |what: String, fix| Finding::risk(format!("broker {broker}"), what, fix);
    let mut findings = Vec::new();
    if let Some(name) =
        ["flushDiskType", "fileReservedTime"].into_iter().find(|name| setting(name).is_empty())
    {
        let what = format!("it does not report {name}: a setting that loses messages would not be noticed");
        findings.push(Finding::unchecked(format!("broker {broker}"), what, "check it in broker.conf"));
    }
    let waits_for_replica = setting("brokerRole") == "SYNC_MASTER"
        || setting("enableDLegerCommitLog") == "true"
        || setting("allAckInSyncStateSet") == "true";
    if setting("flushDiskType") == "ASYNC_FLUSH" && !waits_for_replica {
        let what = "it confirms a message before it is on disk or on a replica, so a power failure can lose messages, \
            retries and dead letters";
        findings.push(risk(
            what.to_owned(),
            "set flushDiskType=SYNC_FLUSH or brokerRole=SYNC_MASTER in broker.conf",
        ));
    }
    if let Some(hours) =
        setting("fileReservedTime").parse::<u64>().ok().filter(|hours| *hours < MIN_RETENTION)
    {
        let what = format!("it deletes all messages after {hours} h, including unread ones and dead letters");
        let fix = "set fileReservedTime=168 or more in broker.conf, and handle dead letters within that time";
        findings.push(if Duration::from_hours(hours) < Finding::MIN_EXPIRY {
            Finding::drops_messages(subscription, "fileReservedTime", format!("broker {broker}"), what, fix)
        } else {
            risk(what, fix)
        });
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn severities(subscription: &Subscription, flush: &str, role: &str, hours: &str) -> Vec<Severity> {
        let settings = [("flushDiskType", flush), ("brokerRole", role), ("fileReservedTime", hours)];
        let settings = HashMap::from(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        check_settings(subscription, "a", &settings).iter().map(|finding| finding.severity).collect()
    }

    #[test]
    fn retention_under_a_day_is_refused_unless_it_is_accepted() {
        let default = Subscription::new("c", "t").unwrap();
        let accepting = default.clone().allow_unsafe_setting("fileReservedTime");
        assert_eq!(severities(&default, "SYNC_FLUSH", "ASYNC_MASTER", "23"), [Severity::Refuse]);
        assert_eq!(severities(&accepting, "SYNC_FLUSH", "ASYNC_MASTER", "23"), [Severity::Warn]);
        assert_eq!(severities(&default, "ASYNC_FLUSH", "ASYNC_MASTER", "24"), [Severity::Warn; 2]);
    }

    #[test]
    fn either_a_flush_or_a_replica_makes_a_confirmation_durable() {
        let subscription = Subscription::new("c", "t").unwrap();
        let count =
            |flush: &str, role: &str, hours: &str| severities(&subscription, flush, role, hours).len();
        assert_eq!(count("ASYNC_FLUSH", "ASYNC_MASTER", "72"), 2);
        assert_eq!(
            count("SYNC_FLUSH", "ASYNC_MASTER", "168") + count("ASYNC_FLUSH", "SYNC_MASTER", "720"),
            0
        );
    }
}
