//! The topics and groups of a subscription, and the `mqadmin` commands that create them.

mod admin;
mod check;
mod declare;
mod groups;
mod history;
mod op;
mod presence;
mod progress;
mod readers;
mod remoting;
mod retire;
mod unread;

use aftercommit_core::{BrokerError, ConfigError, Destination, Finding, Subscription};

pub use admin::Admin;
pub(crate) use admin::Layout;
pub(crate) use check::{Caller, check};
pub(crate) use declare::{declare, prepare, require_start_position, set_positions};
pub(crate) use history::{history, seek};
pub(crate) use presence::KnownMasters;
pub(crate) use progress::progress;
pub(crate) use readers::has_readers;
pub(crate) use retire::retire;
pub(crate) use unread::unread;

use crate::client::proto::message_type;
use crate::client::{Client, Route};
use crate::config::Config;
use crate::name::resource_name;

/// The `retryMaxTimes` of a declared group. The retry policy limits attempts, so the broker should not.
const UNLIMITED_RETRIES: i32 = 1_000_000_000;

/// A topic and the group that reads it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Subscribed {
    /// The name that the subscription uses.
    pub name: String,
    /// RocketMQ's name for the topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// The message type of a new topic.
    kind: i32,
    /// The number of queues per broker of a new topic.
    queues: usize,
}

/// The three topics of a subscription.
///
/// Each has its own group, because RocketMQ requires all members of a group to subscribe alike, and because only the
/// source may be read in order.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Names {
    /// The topic that producers publish to.
    pub source: Subscribed,
    /// A DELAY topic for retries and replays.
    pub retry: Subscribed,
    /// The dead letters.
    pub dead: Subscribed,
    has_failures_at_broker: bool,
    /// With failures in the database, only if [found](Self::find) to exist.
    pub(crate) reads_retries: bool,
}

impl Names {
    /// Derives the names.
    ///
    /// # Errors
    /// Fails if a name is not valid in RocketMQ, or if the subscription has bindings.
    pub fn new(config: &Config, subscription: &Subscription) -> Result<Self, ConfigError> {
        if !subscription.bindings.is_empty() {
            let reason =
                "RocketMQ has no bindings; subscribe to the topic itself, and filter with `tags` in the URL";
            return Err(ConfigError::Invalid { what: "the subscription", reason: reason.to_owned() });
        }
        let Subscription { source, consumer, .. } = subscription;
        let topic = resource_name("the source name", source)?;
        resource_name("the consumer name", consumer.as_str())?;
        let own = |Destination { name, .. }, kind| {
            let topic = resource_name("the length of a topic name derived from source and consumer", &name)?;
            Ok::<_, ConfigError>(Subscribed { name, group: topic.clone(), topic, kind, queues: 1 })
        };
        let retry = own(retry(subscription), message_type::DELAY)?;
        let dead = own(dead_letter(subscription), message_type::NORMAL)?;
        let group = match &config.group {
            Some(group) => group.clone(),
            None => resource_name("the consumer group", &format!("{source}.{consumer}"))?,
        };
        let is_fifo = subscription.requires_order || config.fifo == Some(true);
        let kind = if is_fifo { message_type::FIFO } else { message_type::NORMAL };
        Ok(Self {
            source: Subscribed { name: source.clone(), topic, group, kind, queues: config.queues },
            retry,
            dead,
            has_failures_at_broker: subscription.has_failures_at_broker(),
            reads_retries: subscription.has_failures_at_broker(),
        })
    }

    /// Derives the names, and finds out whether a consumer with failures in the database has a retry topic to drain.
    pub(crate) async fn find(client: &Client, subscription: &Subscription) -> Result<Self, BrokerError> {
        let mut names = Self::new(&client.config, subscription)?;
        if !names.reads_retries {
            match client.route(&names.retry.topic).await {
                Ok(_) => names.reads_retries = true,
                Err(error) if error.is_missing_topic() || error.is_forbidden() => {}
                Err(error) => return Err(error.into_broker_error("find the retry topic")),
            }
        }
        Ok(names)
    }

    /// The topics that the consumer reads or publishes to.
    pub(crate) fn used(&self) -> Vec<&Subscribed> {
        let used = [true, self.reads_retries, self.has_failures_at_broker];
        self.all().into_iter().zip(used).filter_map(|(topic, is_used)| is_used.then_some(topic)).collect()
    }

    /// Whether the topic may be deleted while the consumer runs.
    pub(crate) fn is_optional(&self, subscribed: &Subscribed) -> bool {
        !self.has_failures_at_broker && subscribed.topic == self.retry.topic
    }

    /// The source, the retry topic and the dead letters.
    #[must_use]
    pub const fn all(&self) -> [&Subscribed; 3] {
        [&self.source, &self.retry, &self.dead]
    }
}

impl Subscribed {
    fn place(&self) -> String {
        format!("topic {}", self.topic)
    }

    /// Whether this is a source that must keep each key's order.
    pub(crate) const fn is_ordered(&self) -> bool {
        self.kind == message_type::FIFO
    }

    /// Refuses a topic whose type does not fit. For a source, that means one that cannot keep the required order.
    pub(crate) fn wrong_type(&self, config: &Config, route: &Route) -> Option<Finding> {
        let fits = if self.is_ordered() { route.can_keep_order() } else { route.accepts(self.kind) };
        if fits {
            return None;
        }
        let found = type_name(route.types.first().copied().unwrap_or_default());
        let wanted = type_name(self.kind);
        let command = create_topic_command(config, &self.topic, wanted, self.queues);
        let what = format!("its message.type is {found}, but must be {wanted}");
        let fix = format!("run `{command}`, with -r and -w set to its current number of queues");
        if !self.is_ordered() {
            return Some(Finding::refuse(self.place(), what, fix));
        }
        let what = format!("{what}, because it spreads the messages of a key over several queues");
        let fix =
            format!("drain it, make its other producers set a message group, and {fix}; {}", opt_out(config));
        Some(Finding::refuse(self.place(), what, fix))
    }

    /// The finding for a topic that does not exist.
    pub(crate) fn missing(&self, config: &Config) -> Finding {
        let topic = create_topic_command(config, &self.topic, type_name(self.kind), self.queues);
        let group = group_command(config, &self.group, self.kind == message_type::FIFO);
        Finding::refuse(
            self.place(),
            "it does not exist, or its broker is down",
            format!("run `{topic}` and `{group}`"),
        )
    }
}

pub(crate) fn retry(subscription: &Subscription) -> Destination {
    Destination::new(format!("{}.{}.retry", subscription.source, subscription.consumer))
}

pub(crate) fn dead_letter(subscription: &Subscription) -> Destination {
    Destination::new(format!("{}.{}.dead", subscription.source, subscription.consumer))
}

/// Whether this is the retry or dead-letter topic of a subscription.
pub(crate) fn is_own_topic(topic: &str) -> bool {
    ["--retry", "--dead"]
        .iter()
        .filter_map(|suffix| topic.strip_suffix(suffix))
        .any(|rest| rest.contains("--"))
}

/// The second choice in each refusal of a source that cannot keep the order.
fn opt_out(config: &Config) -> String {
    let url = if config.fifo == Some(true) { "remove fifo=true from the URL and " } else { "" };
    format!(
        "or {url}opt out of the order of keys with Subscription::unordered(), or with unordered = true in a config file"
    )
}

pub(crate) const fn type_name(kind: i32) -> &'static str {
    match kind {
        message_type::NORMAL => "NORMAL",
        message_type::FIFO => "FIFO",
        message_type::DELAY => "DELAY",
        message_type::TRANSACTION => "TRANSACTION",
        _ => "unsupported",
    }
}

pub(crate) fn create_topic_command(config: &Config, topic: &str, kind: &str, queues: usize) -> String {
    let topic = quoted(topic);
    format!("{} -t {topic} -r {queues} -w {queues} -a +message.type={kind}", mqadmin(config, "updateTopic"))
}

pub(crate) fn group_command(config: &Config, group: &str, is_orderly: bool) -> String {
    format!(
        "{} -g {} -o {is_orderly} -r {UNLIMITED_RETRIES}",
        mqadmin(config, "updateSubGroup"),
        quoted(group)
    )
}

fn mqadmin(config: &Config, command: &str) -> String {
    format!("mqadmin {command} -n {} -c {}", name_server(config), quoted(&config.cluster))
}

fn name_server(config: &Config) -> &str {
    config.name_servers.first().map_or("$NAMESRV_ADDR", String::as_str)
}

/// Of the characters in a name, only `|` has a meaning in a shell.
fn quoted(name: &str) -> String {
    if name.contains('|') { format!("'{name}'") } else { name.to_owned() }
}

/// Combines findings into the error of `declare` or of opening a source.
pub(crate) fn topology_error(first: &Finding, others: &[Finding]) -> BrokerError {
    let others: String = others.iter().map(|finding| format!("; {finding}")).collect();
    let reason = format!("{} ({}){others}", first.what, first.fix());
    BrokerError::Topology { place: first.place.clone(), reason, source: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(url: &str, consumer: &str, source: &str) -> Result<Names, ConfigError> {
        Names::new(&Config::new(url).unwrap(), &Subscription::new(consumer, source).unwrap())
    }

    #[test]
    fn each_topic_has_its_own_group() {
        let found = names("rocketmq://", "billing", "shop.orders").unwrap();
        assert_eq!(
            found.all().map(|it| (&*it.topic, &*it.group)),
            [
                ("shop--orders", "shop--orders--billing"),
                ("shop--orders--billing--retry", "shop--orders--billing--retry"),
                ("shop--orders--billing--dead", "shop--orders--billing--dead"),
            ]
        );
        let found = names("rocketmq://?group=GID_billing", "billing", "orders").unwrap();
        assert_eq!([&found.source.group, &found.dead.group], ["GID_billing", "orders--billing--dead"]);
    }

    #[test]
    fn source_that_spreads_a_key_is_refused_with_both_choices() {
        let config = Config::new("rocketmq://").unwrap();
        let source = names("rocketmq://", "billing", "orders").unwrap().source;
        let refusal =
            |types: &[i32]| source.wrong_type(&config, &Route { types: types.to_vec(), brokers: Vec::new() });
        assert_eq!(refusal(&[message_type::FIFO]), None);
        assert_eq!(refusal(&[message_type::NORMAL, message_type::FIFO]), None);
        let finding = refusal(&[message_type::NORMAL]).unwrap();
        let choices = ["+message.type=FIFO", "Subscription::unordered()", "unordered = true"];
        assert!(choices.iter().all(|choice| finding.fix().contains(choice)), "{finding}");
    }

    #[test]
    fn invalid_name_error_identifies_the_setting() {
        let error = |consumer, source| names("rocketmq://", consumer, source).unwrap_err().to_string();
        assert!(error("billing", "a/b").starts_with("the source name"));
        assert!(error("a b", "orders").starts_with("the consumer name"));
        assert!(error("billing", &"x".repeat(110)).contains("is 126, but the maximum is 120"));
    }
}
