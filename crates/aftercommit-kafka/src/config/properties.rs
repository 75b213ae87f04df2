//! librdkafka properties that are passed through to the clients.

use std::collections::BTreeMap;
use std::time::Duration;

use aftercommit_core::driver::settings::{choice, millis, number};
use aftercommit_core::{ConfigError, Secret};
use rdkafka::ClientConfig;

use super::{Compression, Config};

/// Other names of a property, and the one that this crate uses. The client applies its settings in no defined order.
const ALIASES: [(&str, &str); 10] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("max.in.flight.requests.per.connection", "max.in.flight"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("fetch.message.max.bytes", "max.partition.fetch.bytes"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("message.send.max.retries", "retries"),
    ("compression.codec", "compression.type"),
    ("request.required.acks", "acks"),
    ("message.timeout.ms", "delivery.timeout.ms"),
    ("auto.commit.enable", "enable.auto.commit"),
];

type Setter = fn(Config, &str) -> Result<Config, ConfigError>;

/// Properties that this crate's own logic depends on, the equivalent URL key, and what applies either.
const SETTINGS: [(&str, &str, Setter); 7] = [
    ("group.id", "group", |config, value| Ok(config.with_group(value))),
    ("group.instance.id", "group_instance_id", |config, value| Ok(config.with_group_instance_id(value))),
    ("session.timeout.ms", "session_timeout", |config, value| {
        config.with_session_timeout(millis("session_timeout", value)?)
    }),
    ("max.poll.interval.ms", "max_poll_interval", |config, value| {
        config.with_max_poll_interval(millis("max_poll_interval", value)?)
    }),
    ("compression.type", "compression", |config, value| Ok(config.with_compression(compression(value)?))),
    ("message.max.bytes", "max_message_size", |config, value| {
        config.with_max_message_size(number("max_message_size", value)?)
    }),
    ("delivery.timeout.ms", "publish_deadline", |config, value| {
        config.with_publish_deadline(millis("publish_deadline", value)?)
    }),
];

/// Properties that replace the value of a URL key.
const OVERRIDES: [(&str, &str); 3] = [
    ("client.id", "client_id"),
    ("partition.assignment.strategy", "assignor"),
    ("topic.metadata.refresh.interval.ms", "metadata_refresh"),
];

/// Properties that the guarantee depends on: the values that are accepted, and what another one would cause.
const FIXED: [(&str, &[&str], &str); 21] = [
    ("acks", &["all", "-1"], "a confirmed message could be lost with one broker"),
    ("enable.idempotence", &["true"], "retries could duplicate and reorder records"),
    ("queuing.strategy", &["fifo"], "records would be published out of order"),
    ("transactional.id", &[], "aftercommit does not use Kafka transactions, so nothing could be published"),
    ("delivery.report.only.error", &["false"], "no publish would be confirmed"),
    ("enable.auto.commit", &["false"], "offsets would be committed before the database transaction"),
    ("enable.auto.offset.store", &["false"], "offsets would be committed before the database transaction"),
    ("offset.store.method", &["broker"], "other members would not see the offsets"),
    (
        "auto.offset.reset",
        &["earliest", "smallest", "beginning"],
        "records would be skipped (for a new group, use start=latest)",
    ),
    ("isolation.level", &["read_committed"], "records of aborted transactions would be applied"),
    ("check.crcs", &["true"], "corrupt records would be applied"),
    (
        "allow.auto.create.topics",
        &["false"],
        "a misspelt or deleted topic would be created with the broker's defaults",
    ),
    ("topic.blacklist", &[], "retry topics could go unread"),
    ("group.protocol", &["classic"], "retry topics would go unread, because they are assigned in the client"),
    ("group.protocol.type", &["consumer"], "the group would have no assignor"),
    ("test.mock.num.brokers", &[], "messages would go to a mock in this process, and be lost when it exits"),
    ("enable.partition.eof", &["false"], "the end of a partition would count as a failure"),
    ("statistics.interval.ms", &["1000"], "unreadable partitions would go unnoticed"),
    ("enabled_events", &[], "rebalances and confirmations would go unnoticed"),
    ("log_level", &[], "records deleted before they were read would go unnoticed"),
    ("log.queue", &["true"], "records deleted before they were read would go unnoticed"),
];

/// The values are secret, because some are passwords or keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Properties(BTreeMap<String, Secret>);

impl Properties {
    pub(crate) fn apply(&self, client: &mut ClientConfig) {
        for (name, value) in &self.0 {
            client.set(name, value.expose());
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(Secret::expose)
    }

    pub(crate) fn millis(&self, name: &str) -> Option<Duration> {
        self.get(name)?.trim().parse().ok().map(Duration::from_millis)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

impl Config {
    /// Sets a [librdkafka property](https://github.com/confluentinc/librdkafka/blob/v2.16.0/CONFIGURATION.md) on every client,
    /// overriding this crate's default. In a URL, write it as a query key.
    ///
    /// ```
    /// # use aftercommit_kafka::Config;
    /// let config = Config::new("kafkas://kafka.example?client.rack=eu-1a")?.with_property("linger.ms", "5")?;
    /// assert!(config.with_property("enable.auto.commit", "true").is_err());
    /// # Ok::<(), aftercommit_core::ConfigError>(())
    /// ```
    ///
    /// # Errors
    /// [`ConfigError`] if librdkafka rejects the property, or if it would break the delivery guarantee, as `acks=1` would. The
    /// error names the property and never contains its value.
    pub fn with_property(mut self, name: &str, value: &str) -> Result<Self, ConfigError> {
        let invalid = |reason| Err(ConfigError::Invalid { what: "a librdkafka property", reason });
        let known = canonical(name);
        if let Some((_, accepted, harm)) = FIXED.iter().find(|(fixed, ..)| *fixed == known) {
            if accepted.iter().any(|accepted| accepted.eq_ignore_ascii_case(value)) {
                return Ok(self);
            }
            return invalid(format!("{name} cannot be changed, because {harm}; remove it"));
        }
        if ClientConfig::new().set(known, value).create_native_config().is_err() {
            return invalid(format!(
                "{name:?} is unknown, is not supported by this build of librdkafka, or has an invalid value; see librdkafka's CONFIGURATION.md"
            ));
        }
        if let Some((.., set)) = SETTINGS.iter().find(|(property, ..)| *property == known) {
            return set(self, value);
        }
        match known {
            "bootstrap.servers" => self.bootstrap = value.to_owned(),
            "security.protocol" if value.to_ascii_lowercase().ends_with("ssl") => self.tls = true,
            "security.protocol" if self.tls => {
                return invalid(format!("{name} would turn off the TLS of kafkas://; remove one"));
            }
            _ => {}
        }
        self.properties.0.insert(known.to_owned(), Secret::new(value));
        Ok(self)
    }
}

/// One name for all query keys that set the same value.
#[must_use]
pub fn setting(name: &str) -> &str {
    let name = canonical(name);
    let mut keys = SETTINGS.iter().map(|&(property, key, _)| (property, key)).chain(OVERRIDES);
    keys.find(|(property, _)| *property == name).map_or(name, |(_, key)| key)
}

/// What applies a URL key, if a property is equivalent to it.
pub(super) fn setter(key: &str) -> Option<Setter> {
    SETTINGS.iter().find(|(_, known, _)| *known == key).map(|&(.., set)| set)
}

fn compression(value: &str) -> Result<Compression, ConfigError> {
    let all =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    choice("compression", value, &all.map(|codec| (codec.as_str(), codec)))
}

/// Whether all values that are accepted for a setting mean the same.
pub(super) fn is_fixed(setting: &str) -> bool {
    FIXED.iter().any(|(name, ..)| *name == setting)
}

fn canonical(name: &str) -> &str {
    // The client also accepts a topic's properties with this prefix.
    let is_global = name.starts_with("topic.metadata.") || name == "topic.blacklist";
    let name = name.strip_prefix("topic.").filter(|_| !is_global).unwrap_or(name);
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::base;

    #[test]
    fn properties_override_the_defaults_under_any_of_their_names() {
        let url = "kafka://h?security.protocol=SASL_SSL&sasl.mechanisms=PLAIN&sasl.username=key&sasl.password=hunter2\
                   &socket.keepalive.enable=false&topic.metadata.refresh.interval.ms=7&acks=all";
        let config = Config::new(url).unwrap();
        let client = base(&config);
        let names = [
            "security.protocol",
            "sasl.mechanism",
            "socket.keepalive.enable",
            "topic.metadata.refresh.interval.ms",
        ];
        assert_eq!(names.map(|name| client.get(name)), ["SASL_SSL", "PLAIN", "false", "7"].map(Some));
        assert!(config.tls && !format!("{config:?}").contains("hunter2"));
    }

    #[test]
    fn property_with_an_equivalent_setting_changes_that_setting() {
        let config =
            Config::new("kafka://h?group.id=g&message.timeout.ms=700&bootstrap.servers=a:1").unwrap();
        assert_eq!(config.group.as_deref(), Some("g"));
        assert_eq!((config.publish_deadline, &*config.bootstrap), (Duration::from_millis(700), "a:1"));
    }

    #[test]
    fn properties_that_break_the_guarantee_are_refused_by_name() {
        let aliases =
            ["request.required.acks", "topic.acks", "topic.auto.offset.reset", "auto.commit.enable"];
        for name in FIXED.iter().map(|(name, ..)| *name).chain(aliases) {
            let error = Config::new("kafka://h").unwrap().with_property(name, "0").unwrap_err().to_string();
            assert!(error.contains(&format!("{name} cannot be changed")), "{error}");
        }
        assert!(Config::new("kafkas://h?security.protocol=sasl_plaintext").is_err());
    }

    #[test]
    fn rejected_property_is_named_without_its_value() {
        for name in ["sasl.pasword", "linger.ms", "ssl.ca.locaton"] {
            let error = Config::new(&format!("kafka://h?{name}=hunter2")).unwrap_err();
            let shown = format!("{error} {error:?}");
            assert!(shown.contains(name) && !shown.contains("hunter2"), "{shown}");
        }
    }
}
