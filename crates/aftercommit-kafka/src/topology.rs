//! Topic and group names, and the declaration and checking of topics.

mod admin;
mod check;
mod cluster;
mod declare;
mod draining;
mod findings;
mod history;
mod inspect;
mod lag;
mod readers;
mod replication;
mod retire;
mod retries;
mod settings;

use aftercommit_core::{BrokerError, ConfigError, Destination, Subscription};

use crate::config::Config;

pub(crate) use admin::Admin;
pub(crate) use check::{check, replay_window};
pub(crate) use declare::declare;
pub(crate) use draining::hidden_tiers;
pub(crate) use history::{history, seek};
pub(crate) use inspect::{exists, require_all, state};
pub(crate) use lag::{lag, positions};
pub(crate) use readers::has_readers;
pub(crate) use retire::retire;
pub(crate) use retries::{Retry, retries, retry};

/// Kafka's limit for topic names.
const MAX_NAME_LEN: usize = 249;

/// Whether this is a valid topic name.
pub(crate) fn is_topic(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len()) && !matches!(name, "." | "..") && name.bytes().all(is_topic_byte)
}

fn check_topic_name(name: &str) -> Result<(), BrokerError> {
    if !is_topic(name) {
        let reason = "use 1 to 249 of the characters a-z, A-Z, 0-9, . _ -".to_owned();
        return Err(ConfigError::Invalid { what: "the topic name", reason }.into());
    }
    Ok(())
}

const fn is_topic_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

/// The name of a consumer's dead-letter topic, and of the group that reads it. Each consumer has its own, because
/// consumers of one topic fail on different messages.
pub(crate) fn dead_letter_topic(subscription: &Subscription) -> String {
    format!("{}.{}.dead", subscription.source, subscription.consumer.in_letters())
}

/// Whether a name has the form of a retry or dead-letter topic: `<source>.<consumer>.` and `dead`, `retry` or `retry.<delay>`.
pub(crate) fn is_retry_or_dead_letter(topic: &str) -> bool {
    let owner = topic.strip_suffix(".dead").or_else(|| retries::owner(topic));
    owner.is_some_and(|owner| owner.contains('.'))
}

pub(crate) fn group(config: &Config, subscription: &Subscription) -> String {
    let own = || format!("{}.{}", subscription.source, subscription.consumer.in_letters());
    config.group.clone().unwrap_or_else(own)
}

/// Needs no routing key, because the topic has one partition.
pub(crate) fn dead_letter(subscription: &Subscription) -> Destination {
    Destination::new(dead_letter_topic(subscription))
}

/// Rejects invalid names and bindings without contacting the broker.
pub(crate) fn check_names(subscription: &Subscription) -> Result<(), BrokerError> {
    check_topic_name(&subscription.source)?;
    let dead = dead_letter_topic(subscription);
    if subscription.has_failures_at_broker() && dead.len() > MAX_NAME_LEN {
        let what = "the length of the dead-letter topic name";
        return Err(ConfigError::TooLarge { what, found: dead.len(), max: MAX_NAME_LEN }.into());
    }
    let longest = retries(subscription).into_iter().map(|retry| retry.topic.len()).max();
    if let Some(found) = longest.filter(|length| *length > MAX_NAME_LEN) {
        let what = "the length of the longest retry topic name";
        return Err(ConfigError::TooLarge { what, found, max: MAX_NAME_LEN }.into());
    }
    if !subscription.bindings.is_empty() {
        let reason = "Kafka has no routes; remove the binding and publish to the topic directly".to_owned();
        return Err(ConfigError::Invalid { what: "a binding", reason }.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
