//! Looks for settings that break the promise and changes nothing.

use aftercommit_core::{BrokerError, Finding, Subscription};

use super::admin::Admin;
use super::findings;
use super::inspect::{look, place};
use super::replication::Replication;
use super::retries::{Retry, retries};
use super::settings::Settings;
use super::{check_names, dead_letter_topic};
use crate::client::link::{Link, with_link};
use crate::config::Config;

pub(crate) async fn check(config: &Config, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
    check_names(subscription)?;
    let subscription = subscription.clone();
    with_link(config, move |link| all(link, &subscription)).await
}

fn all(link: &Link, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
    let (source, dead) = (subscription.source.as_str(), dead_letter_topic(subscription));
    let mut found = Vec::new();
    let (source_there, dead_there) = (look(link, source)?, look(link, &dead)?);
    if source_there.is_none() {
        found.push(missing(source, "nothing can be consumed"));
    }
    if dead_there.is_none() {
        let lost = "messages that are given up on have no place to go and hold their partition up";
        found.push(missing(&dead, lost));
    }
    let admin = Admin::open(link.config())?;
    let read = |topic, is_there: bool| if is_there { admin.topic(topic) } else { Ok(None) };
    let source_settings = read(source, source_there.is_some())?;
    let dead_settings = read(&dead, dead_there.is_some())?;
    if let (Some(topic), Some(settings)) = (source_there, &source_settings) {
        let window = subscription.inbox_retention.unwrap_or(link.config().dedup_window);
        found.extend(findings::source(&place(source), topic.copies, settings, window));
        if let Some(broker) = any_broker(link, &admin)? {
            found.extend(findings::offsets(&place(source), settings, &broker));
            let replay = |inbox| findings::replay(&place(source), settings, &broker, inbox);
            found.extend(subscription.inbox_retention.and_then(replay));
        }
    }
    let largest = source_settings.as_ref().and_then(Settings::largest_message);
    let needed = source_there.map_or_else(Replication::default, |topic| {
        Replication::of(topic.copies, source_settings.as_ref()).inherited(link.config().replication)
    });
    if let Some(topic) = dead_there {
        found.extend(Replication::of(topic.copies, dead_settings.as_ref()).shortfall(&dead, needed));
    }
    if let (Some(topic), Some(settings)) = (dead_there, &dead_settings) {
        found.extend(findings::dead_letters(&place(&dead), topic.copies, settings, largest));
    }
    for Retry { topic, delay } in retries(subscription) {
        let Some(there) = look(link, &topic)? else {
            found.push(missing(
                &topic,
                "messages that fail have no place to wait in, and hold their partition up",
            ));
            continue;
        };
        if let Some(own) = source_there.filter(|own| own.partitions < there.partitions) {
            let what = findings::unread(there.partitions, own.partitions);
            found.push(Finding::refuse(place(&topic), what, "add partitions to the subscription's topic"));
        }
        let settings = admin.topic(&topic)?;
        found.extend(Replication::of(there.copies, settings.as_ref()).shortfall(&topic, needed));
        if let Some(settings) = settings {
            found.extend(findings::retries(&place(&topic), there.copies, &settings, largest, delay));
        }
    }
    Ok(found)
}

fn missing(topic: &str, lost: &str) -> Finding {
    Finding::refuse(
        place(topic),
        format!("it does not exist: {lost}"),
        "declare the subscription, or make it as your operators do",
    )
}

/// The settings of one broker: those looked at are the same on all of a cluster that is set up with care.
fn any_broker(link: &Link, admin: &Admin) -> Result<Option<Settings>, BrokerError> {
    let metadata = link.metadata(None)?;
    match metadata.brokers().first() {
        Some(broker) => admin.broker(broker.id()),
        None => Ok(None),
    }
}
