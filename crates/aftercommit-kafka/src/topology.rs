//! Topics and groups: making what is ours, and looking at what is there.

mod admin;
mod check;
mod declare;
mod findings;
mod inspect;
mod replication;
mod retries;
mod settings;

use aftercommit_core::{BrokerError, ConfigError, Destination, Subscription};

use crate::config::Config;

pub(crate) use admin::Admin;
pub(crate) use check::check;
pub(crate) use declare::declare;
pub(crate) use inspect::{exists, require_all};
pub(crate) use retries::{Retry, retry};

/// Kafka's limit for the names of topics.
const MAX_NAME_LEN: usize = 249;

/// Whether Kafka takes this as a topic's name.
pub(crate) fn is_topic(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len()) && !matches!(name, "." | "..") && name.bytes().all(is_topic_byte)
}

const fn is_topic_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

/// The topic of one consumer's dead letters. Each consumer has its own, since consumers of one topic give up on different
/// messages. Its name is that of the group which reads it, too.
pub(crate) fn dead_letter_topic(subscription: &Subscription) -> String {
    format!("{}.{}.dead", subscription.source, subscription.consumer.in_letters())
}

/// Whether a name has the form of a retry or dead-letter topic: `<source>.<consumer>.` and `dead`, `retry` or `retry.<delay>`.
pub(crate) fn is_retry_or_dead_letter(topic: &str) -> bool {
    let owner = topic.strip_suffix(".dead").or_else(|| retries::owner(topic));
    owner.is_some_and(|owner| owner.contains('.'))
}

/// The consumer group of a subscription.
pub(crate) fn group(config: &Config, subscription: &Subscription) -> String {
    let own = || format!("{}.{}", subscription.source, subscription.consumer.in_letters());
    config.group.clone().unwrap_or_else(own)
}

/// Its key decides the partition, of which there is one.
pub(crate) fn dead_letter(subscription: &Subscription) -> Destination {
    Destination::new(dead_letter_topic(subscription))
}

/// Fails before anything is asked where names cannot be, or ask for what Kafka does not have.
pub(crate) fn check_names(subscription: &Subscription) -> Result<(), BrokerError> {
    let dead = dead_letter_topic(subscription);
    if !is_topic(&subscription.source) {
        let reason = "a topic has 1 to 249 of the letters a-z, A-Z, 0-9, . _ -".to_owned();
        return Err(ConfigError::Invalid { what: "the topic's name", reason }.into());
    }
    if dead.len() > MAX_NAME_LEN {
        let what = "the dead-letter topic's name";
        return Err(ConfigError::TooLarge { what, found: dead.len(), most: MAX_NAME_LEN }.into());
    }
    let longest = retries::retries(subscription).into_iter().map(|retry| retry.topic.len()).max();
    if let Some(found) = longest.filter(|length| *length > MAX_NAME_LEN) {
        let what = "the longest name of a retry topic";
        return Err(ConfigError::TooLarge { what, found, most: MAX_NAME_LEN }.into());
    }
    if !subscription.bindings.is_empty() {
        let reason = "Kafka has no routes: who publishes names the topic".to_owned();
        return Err(ConfigError::Invalid { what: "a binding", reason }.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
