//! Declares and checks topics and subscriptions.

mod acknowledged;
mod admin;
mod check;
mod declare;
mod findings;
mod history;
mod inspect;
mod retention;
mod retire;
mod settings;
mod source;
mod stored;

use aftercommit_core::{BrokerError, ConfigError, Destination, Subscription};

use crate::config::Config;
use crate::topic::{NOT_A_TOPIC, Topic};

pub(crate) use acknowledged::{Acknowledged, acknowledged};
pub use admin::api_reason;
pub(crate) use admin::with_api;
pub(crate) use check::{check, undrained};
pub(crate) use declare::declare;
pub(crate) use history::{history, seek};
pub(crate) use inspect::{Target, authenticate, exists, has_subscription, partitions, read_up_to, target};
pub(crate) use retention::{Keeper, keeper};
pub(crate) use retire::retire;
pub(crate) use source::{has_readers, replay_window, state};
pub(crate) use stored::{active_consumer, backlog, cursor, lag, oldest_chunk, payload, positions};

/// The consumer's dead-letter topic.
pub(crate) fn dead_letter(subscription: &Subscription) -> Destination {
    Destination::new(consumer_topic(subscription, "dead"))
}

/// The consumer's retry topic.
pub(crate) fn retry(subscription: &Subscription) -> Destination {
    Destination::new(consumer_topic(subscription, "retry"))
}

/// Names a per-consumer topic, in the same short or full form as the source. Consumers of one topic fail on different
/// messages.
fn consumer_topic(subscription: &Subscription, what: &str) -> String {
    let source = persistent_counterpart(&subscription.source).unwrap_or(&subscription.source);
    format!("{source}.{}.{what}", subscription.consumer.in_letters())
}

/// For a non-persistent topic, the persistent one of the same name.
fn persistent_counterpart(name: &str) -> Option<&str> {
    name.strip_prefix("non-").filter(|rest| rest.starts_with("persistent://"))
}

/// The topics and subscriptions that a consumer needs.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    pub(crate) source: Location,
    pub(crate) retry: Location,
    pub(crate) dead: Location,
}

/// A topic and the consumer's subscription to it.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    /// The name used in origins and destinations.
    pub(crate) name: String,
    pub(crate) topic: Topic,
    pub(crate) subscription: String,
}

/// Resolves the names. Rejects invalid names and bindings before any request is sent.
pub(crate) fn names(config: &Config, subscription: &Subscription) -> Result<Names, BrokerError> {
    if !subscription.bindings.is_empty() {
        let reason = "Pulsar has no bindings: producers publish directly to a topic".to_owned();
        return Err(ConfigError::Invalid { what: "a binding", reason }.into());
    }
    // A configured name adopts an existing subscription, so it does not apply to the retry and dead-letter topics.
    let own = subscription.consumer.in_letters();
    let named = config.subscription.clone().unwrap_or_else(|| own.clone());
    if named.chars().any(char::is_control) || named.contains('/') {
        let reason = "it contains a / or a control character".to_owned();
        return Err(ConfigError::Invalid { what: "the subscription's name", reason }.into());
    }
    let place = |name: String, subscription: &str, what| {
        let invalid = || ConfigError::Invalid { what, reason: NOT_A_TOPIC.to_owned() };
        let topic = match persistent_counterpart(&name) {
            None => Topic::parse(&name, config),
            Some(name) if config.accept_message_loss => Topic::parse(name, config).map(Topic::non_persistent),
            Some(_) => {
                let reason = format!(
                    "{}; use a persistent topic, or set accept_message_loss=true",
                    findings::NON_PERSISTENT
                );
                return Err(ConfigError::Invalid { what, reason });
            }
        };
        let topic = topic.ok_or_else(invalid)?;
        Ok::<_, ConfigError>(Location { name, topic, subscription: subscription.to_owned() })
    };
    Ok(Names {
        source: place(subscription.source.clone(), &named, "the topic's name")?,
        dead: place(dead_letter(subscription).name, &own, "the dead-letter topic's name")?,
        retry: place(retry(subscription).name, &own, "the retry topic's name")?,
    })
}

#[cfg(test)]
mod tests;
