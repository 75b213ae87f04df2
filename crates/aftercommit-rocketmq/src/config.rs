//! Connection and client settings.

#[cfg(test)]
mod tests;
mod url;

use std::path::PathBuf;
use std::time::Duration;

use aftercommit_core::driver::settings::{self, between, invalid};
use aftercommit_core::{ConfigError, Secret};

use crate::name::resource_name;

/// RocketMQ lets no client choose a shorter invisible time.
pub(crate) const MIN_INVISIBLE_TIME: Duration = Duration::from_secs(10);

/// Settings for a RocketMQ connection. The secret key appears neither in `Debug` output nor in errors.
#[derive(Clone, Debug)]
pub struct Config {
    /// The proxies: at least one `host:port`.
    pub(crate) hosts: Vec<String>,
    pub(crate) tls: bool,
    pub(crate) authority: Option<PathBuf>,
    pub(crate) access_keys: Option<(String, Secret)>,
    pub(crate) name_servers: Vec<String>,
    pub(crate) cluster: String,
    pub(crate) group: Option<String>,
    pub(crate) tags: String,
    pub(crate) id: IdFrom,
    pub(crate) fifo: Option<bool>,
    pub(crate) queues: usize,
    pub(crate) invisible_time: Duration,
    pub(crate) accept_delivery_limit: bool,
    pub(crate) accept_start_position: bool,
    pub(crate) accept_unread_messages: bool,
    pub(crate) accept_plaintext_credentials: bool,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) publish_deadline: Duration,
}

/// Where a received message's id is read from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdFrom {
    /// Only the property `messageId`.
    Property,
    /// The message's keys, joined by spaces. Use it only if they identify one event: of several events with the same
    /// keys, such as an order number, all but the first are skipped as duplicates.
    Key,
    /// The property `messageId`, or else RocketMQ's message id with a digest of the content. That detects a redelivery and
    /// a client's automatic resend, but not an event that the application sends again.
    #[default]
    Auto,
}

impl Config {
    /// Parses a URL: `rocketmq://access_key:secret_key@host:8081,host2:8081?key=value`, or `rocketmqs://` for TLS.
    ///
    /// The hosts are RocketMQ's gRPC proxies, and default to `localhost:8081`. Percent-encode the access keys and the
    /// query values. The query keys are named after their `with_…` methods:
    /// - `nameserver`, `cluster`, `group`, `tags`, `queues`, `cacertfile` ([`with_authority`](Self::with_authority))
    /// - `id` (`auto`, `property`, `key`)
    /// - `true` or `false`: `fifo`, `accept_delivery_limit`, `accept_start_position`, `accept_unread_messages`,
    ///   `accept_plaintext_credentials`
    /// - in milliseconds: `invisible_time`, `connect_timeout`, `request_timeout`, `publish_deadline`
    ///
    /// # Errors
    /// Fails if the URL is invalid or has an unknown query key. The error never contains the URL.
    pub fn new(rocketmq_url: &str) -> Result<Self, ConfigError> {
        url::parse(rocketmq_url)
    }

    fn at(hosts: Vec<String>, tls: bool) -> Self {
        Self {
            hosts,
            tls,
            authority: None,
            access_keys: None,
            name_servers: Vec::new(),
            cluster: "DefaultCluster".to_owned(),
            group: None,
            tags: "*".to_owned(),
            id: IdFrom::Auto,
            fifo: None,
            queues: 4,
            invisible_time: Duration::from_secs(30),
            accept_delivery_limit: false,
            accept_start_position: false,
            accept_unread_messages: false,
            accept_plaintext_credentials: false,
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            publish_deadline: Duration::from_secs(10),
        }
    }

    /// Signs every request with these keys. The secret key itself is never sent.
    ///
    /// # Errors
    /// Fails if a key is empty, or if the access key has a character that the `authorization` header cannot carry.
    pub fn with_access_keys(
        mut self,
        access_key: impl Into<String>,
        secret_key: impl Into<String>,
    ) -> Result<Self, ConfigError> {
        let (access_key, secret_key) = (access_key.into(), secret_key.into());
        if access_key.is_empty() || secret_key.is_empty() {
            return Err(ConfigError::Empty { what: "the access key or secret key" });
        }
        if !access_key.bytes().all(|byte| byte.is_ascii_graphic() && !b",/".contains(&byte)) {
            return Err(invalid("the access key", "it must be ASCII without spaces, commas or slashes"));
        }
        self.access_keys = Some((access_key, Secret::new(secret_key)));
        Ok(self)
    }

    /// Allows access keys without TLS (default `false`). Use it only on a trusted network.
    #[must_use]
    pub const fn with_accept_plaintext_credentials(mut self, accept: bool) -> Self {
        self.accept_plaintext_credentials = accept;
        self
    }

    /// A gRPC request's signature covers only its time, whose age the proxy does not check. It therefore works like a password.
    pub(crate) fn check_plaintext(&self) -> Result<(), ConfigError> {
        if self.access_keys.is_none() || self.tls || self.accept_plaintext_credentials {
            return Ok(());
        }
        let reason = "its signature would be sent unencrypted, and anyone who reads it can reuse it; use a URL that starts with \
            rocketmqs://. On a trusted network, add accept_plaintext_credentials=true to the URL instead";
        Err(invalid("the access key", reason))
    }

    /// Trusts the CA certificates in this PEM file instead of the system's.
    ///
    /// # Errors
    /// Fails if the URL has no TLS.
    pub fn with_authority(mut self, pem: impl Into<PathBuf>) -> Result<Self, ConfigError> {
        if !self.tls {
            return Err(invalid("the CA certificate", "rocketmq:// has no TLS; use rocketmqs://"));
        }
        self.authority = Some(pem.into());
        Ok(self)
    }

    /// Sets the name servers, as `host:9876,host2:9876`.
    ///
    /// With them, `declare` creates topics and groups, and `check` reads the brokers' durability and retention. Those
    /// requests go to the name servers and brokers directly, without TLS, and carry no messages.
    ///
    /// # Errors
    /// Fails if a host or port is invalid.
    pub fn with_nameserver(mut self, hosts: &str) -> Result<Self, ConfigError> {
        self.name_servers =
            settings::hosts(hosts, 9876).map_err(|reason| invalid("the name server", reason))?;
        Ok(self)
    }

    /// Sets the cluster on whose brokers a new source is created (default `DefaultCluster`).
    ///
    /// # Errors
    /// Fails if the name is not valid in RocketMQ.
    pub fn with_cluster(mut self, cluster: &str) -> Result<Self, ConfigError> {
        self.cluster = resource_name("the cluster name", cluster)?;
        Ok(self)
    }

    /// Reads the source as this consumer group, instead of `SOURCE--CONSUMER`.
    ///
    /// # Errors
    /// Fails if the name is not valid in RocketMQ.
    pub fn with_group(mut self, group: &str) -> Result<Self, ConfigError> {
        self.group = Some(resource_name("the consumer group", group)?);
        Ok(self)
    }

    /// Receives only messages with one of these tags, such as `created || cancelled` (default `*`, all).
    ///
    /// The group skips other messages permanently, so all its members need the same filter.
    ///
    /// # Errors
    /// Fails if a tag is empty or contains `|`, or if `*` is combined with other tags.
    pub fn with_tags(mut self, expression: &str) -> Result<Self, ConfigError> {
        let tags: Vec<_> = expression.split("||").map(str::trim).collect();
        let is_tag = |tag: &&str| !tag.is_empty() && *tag != "*" && !tag.contains('|');
        if tags != ["*"] && !tags.iter().all(is_tag) {
            return Err(invalid("the tag filter", "expected * or tags separated by ||"));
        }
        self.tags = tags.join("||");
        Ok(self)
    }

    /// Sets where a received message's id is read from.
    #[must_use]
    pub const fn with_id(mut self, from: IdFrom) -> Self {
        self.id = from;
        self
    }

    /// Requires the order of each key: `declare` creates a FIFO topic and an orderly group, and a group that is not
    /// orderly is refused. An existing FIFO topic is detected without this; a MIXED topic needs it. A subscription
    /// requires the order by itself unless it is unordered, and its new topic is then MIXED where the brokers allow that.
    #[must_use]
    pub const fn with_fifo(mut self, fifo: bool) -> Self {
        self.fifo = Some(fifo);
        self
    }

    /// Sets the number of queues per broker for a new source (default 4).
    ///
    /// # Errors
    /// Fails at 0 and above 1024.
    pub fn with_queues(mut self, queues: usize) -> Result<Self, ConfigError> {
        self.queues = settings::at_most(queues, "the number of queues", 1024)?;
        Ok(self)
    }

    /// Sets how long the messages of a crashed consumer stay invisible (default 30 s). A running consumer renews it.
    ///
    /// # Errors
    /// Fails below 10 s and above 12 h, which are RocketMQ's limits.
    pub fn with_invisible_time(mut self, time: Duration) -> Result<Self, ConfigError> {
        if !(MIN_INVISIBLE_TIME..=Duration::from_hours(12)).contains(&time) {
            return Err(invalid("the invisible time", "RocketMQ accepts 10 s (10000 in a URL) to 12 h"));
        }
        self.invisible_time = time;
        Ok(self)
    }

    /// Neither raises nor refuses a group's `retryMaxTimes`, although it can move messages to `%DLQ%GROUP`.
    #[must_use]
    pub const fn with_accept_delivery_limit(mut self, accept: bool) -> Self {
        self.accept_delivery_limit = accept;
        self
    }

    /// Starts a consumer without a [name server](Self::with_nameserver). In a queue that the group has never read, the
    /// broker may then skip all messages but the newest.
    #[must_use]
    pub const fn with_accept_start_position(mut self, accept: bool) -> Self {
        self.accept_start_position = accept;
        self
    }

    /// Ignores the messages that the broker holds for the group in `%DLQ%` and `%RETRY%` topics that no poll reads. By
    /// default, they make the consumer not ready.
    #[must_use]
    pub const fn with_accept_unread_messages(mut self, accept: bool) -> Self {
        self.accept_unread_messages = accept;
        self
    }

    /// Sets the timeout for opening a connection to one host (default 5 s).
    ///
    /// # Errors
    /// Fails below 100 ms and above 5 min.
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.connect_timeout = between(timeout, "the connect timeout in milliseconds", 100, 300_000)?;
        Ok(self)
    }

    /// Sets the timeout for requests other than publishes (default 10 s).
    ///
    /// # Errors
    /// Fails below 100 ms and above 5 min.
    pub fn with_request_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.request_timeout = between(timeout, "the request timeout in milliseconds", 100, 300_000)?;
        Ok(self)
    }

    /// Sets how long a publish waits for its confirmation, including any connection attempt (default 10 s).
    ///
    /// # Errors
    /// Fails below 100 ms and above 5 min.
    pub fn with_publish_deadline(mut self, deadline: Duration) -> Result<Self, ConfigError> {
        self.publish_deadline = between(deadline, "the publish deadline in milliseconds", 100, 300_000)?;
        Ok(self)
    }
}
