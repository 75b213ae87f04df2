//! Connection, consumer, producer and topic settings.

pub(crate) mod oauth;
mod options;
pub(crate) mod properties;
mod security;
mod url;

use std::path::PathBuf;
use std::time::Duration;

use aftercommit_core::driver::settings::{at_most, between};
use aftercommit_core::{ConfigError, Secret};

use oauth::Tokens;
pub use options::{Assignor, Compression, Sasl, Start};
use properties::Properties;

/// Kafka connection settings. Secrets never appear in `Debug` output or errors.
#[derive(Clone, Debug)]
pub struct Config {
    /// `host:port`, separated by commas.
    pub(crate) bootstrap: String,
    pub(crate) tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    /// `None` means PLAIN if a user is set.
    pub(crate) sasl: Option<Sasl>,
    pub(crate) authority: Option<PathBuf>,
    pub(crate) client_certificate: Option<(PathBuf, PathBuf)>,
    pub(crate) key_password: Option<Secret>,
    pub(crate) oauth: Option<Tokens>,
    pub(crate) properties: Properties,
    pub(crate) name: String,
    pub(crate) group: Option<String>,
    pub(crate) instance: Option<String>,
    pub(crate) assignor: Assignor,
    pub(crate) start: Start,
    pub(crate) session_timeout: Duration,
    pub(crate) max_poll_interval: Duration,
    pub(crate) drain: Duration,
    pub(crate) close_within: Duration,
    pub(crate) longest_hold: Duration,
    pub(crate) run_ahead: usize,
    pub(crate) metadata_refresh: Duration,
    pub(crate) fetch_buffer: usize,
    pub(crate) publish_deadline: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) max_message_size: usize,
    pub(crate) compression: Compression,
    pub(crate) partitions: Option<i32>,
    pub(crate) replication: Option<i32>,
    pub(crate) dedup_window: Duration,
    pub(crate) accept_short_retention: bool,
}

impl Config {
    /// Parses a URL of the form `kafka://user:password@host:9092,host2:9092?key=value`, or `kafkas://` for TLS.
    ///
    /// The hosts are the bootstrap servers. The host defaults to `localhost` and the port to 9092. Without a user, the
    /// client does not authenticate. In the user and password, percent-encode `/` as `%2F`, `@` as `%40`, `:` as `%3A`,
    /// `#` as `%23`, `?` as `%3F` and `%` as `%25`.
    ///
    /// Each query key corresponds to a `with_…` method. Any other must be one of librdkafka's
    /// [properties](Self::with_property). Unknown keys and paths are rejected.
    ///
    /// - Authentication: `sasl` (`plain`, `scram-sha-256`, `scram-sha-512`), `cacertfile`
    ///   ([`with_authority`](Self::with_authority)), `certfile` and `keyfile`
    ///   ([`with_client_certificate`](Self::with_client_certificate)), `keypassword`, and `tokenfile` with the feature `oauth`.
    ///   Without TLS, connecting with `plain` or a token needs `security.protocol=sasl_plaintext`.
    /// - Names: `client_id`, `group`, `group_instance_id`.
    /// - Choices: `assignor` (`cooperative-sticky`, `range`), `start` (`earliest`, `latest`), `compression` (`none`,
    ///   `gzip`, `snappy`, `lz4`, `zstd`), `accept_short_retention` (`true`, `false`).
    /// - Counts: `partitions`, `replication`, `run_ahead`. Bytes: `fetch_buffer`, `max_message_size`.
    /// - Milliseconds: `session_timeout`, `max_poll_interval`, `drain`, `close_within`, `longest_hold`,
    ///   `metadata_refresh`, `publish_deadline`, `request_timeout`. Seconds: `dedup_window`.
    ///
    /// # Errors
    /// [`ConfigError`] if the URL is invalid or its settings conflict. The error never contains the URL.
    pub fn new(kafka_url: &str) -> Result<Self, ConfigError> {
        url::parse(kafka_url)
    }

    fn at(bootstrap: String, tls: bool) -> Self {
        Self {
            bootstrap,
            tls,
            user: None,
            password: None,
            sasl: None,
            authority: None,
            client_certificate: None,
            key_password: None,
            oauth: None,
            properties: Properties::default(),
            name: "aftercommit".to_owned(),
            group: None,
            instance: None,
            assignor: Assignor::CooperativeSticky,
            start: Start::Earliest,
            session_timeout: Duration::from_secs(10),
            max_poll_interval: Duration::from_secs(300),
            drain: Duration::from_secs(10),
            close_within: Duration::from_secs(10),
            longest_hold: Duration::from_secs(600),
            run_ahead: 10_000,
            metadata_refresh: Duration::from_secs(30),
            fetch_buffer: 16 << 20,
            publish_deadline: Duration::from_secs(10),
            request_timeout: Duration::from_secs(5),
            max_message_size: 1_048_588,
            compression: Compression::None,
            partitions: None,
            replication: None,
            dedup_window: Duration::from_secs(7 * 24 * 3600),
            accept_short_retention: false,
        }
    }

    /// Sets the user and password separately from the URL.
    #[must_use]
    pub fn with_credentials(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self.password = Some(Secret::new(password));
        self
    }

    /// Sets the SASL mechanism (default PLAIN if a user is set).
    #[must_use]
    pub const fn with_sasl(mut self, sasl: Sasl) -> Self {
        self.sasl = Some(sasl);
        self
    }

    /// Trusts the CA certificates in this PEM file instead of the operating system's.
    #[must_use]
    pub fn with_authority(mut self, pem: impl Into<PathBuf>) -> Self {
        self.authority = Some(pem.into());
        self
    }

    /// Sets the client certificate and key for mutual TLS. Both files are PEM.
    #[must_use]
    pub fn with_client_certificate(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.client_certificate = Some((certificate.into(), key.into()));
        self
    }

    /// Sets the password of the client certificate's key.
    #[must_use]
    pub fn with_key_password(mut self, password: impl Into<String>) -> Self {
        self.key_password = Some(Secret::new(password));
        self
    }

    /// Sets `client.id` (default `aftercommit`), which brokers use for logs and quotas.
    #[must_use]
    pub fn with_client_id(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the timeout for a request and for opening a connection (default 5 s).
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 5 min.
    pub fn with_request_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.request_timeout = between(timeout, "the request timeout in milliseconds", 100, 300_000)?;
        Ok(self)
    }

    /// Sets the metadata refresh interval (default 30 s). An added partition is read and published to within this time;
    /// leader changes are noticed immediately.
    ///
    /// # Errors
    /// [`ConfigError`] below 10 ms or above 1 h.
    pub fn with_metadata_refresh(mut self, refresh: Duration) -> Result<Self, ConfigError> {
        self.metadata_refresh = between(refresh, "the metadata refresh in milliseconds", 10, 3_600_000)?;
        Ok(self)
    }

    /// Sets the consumer group (default `<topic>.<consumer>`).
    ///
    /// Members of a group share the topic's partitions, so **two different consumers in one group take messages from
    /// each other**. Use this only to adopt an existing group, on a connection with one subscription. Dead letters are
    /// always read by a separate group.
    #[must_use]
    pub fn with_group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Enables static membership (default off): a restart within the session timeout causes no rebalance. The id must
    /// be unique among the group's running members.
    #[must_use]
    pub fn with_group_instance_id(mut self, instance: impl Into<String>) -> Self {
        self.instance = Some(instance.into());
        self
    }

    /// Sets the partition assignment strategy (default cooperative-sticky).
    #[must_use]
    pub const fn with_assignor(mut self, assignor: Assignor) -> Self {
        self.assignor = assignor;
        self
    }

    /// Sets where a new group begins (default earliest). With latest, the end of each partition is committed when it is first
    /// assigned, and the source is not ready until then. Dead letters and retry tiers are always read from the beginning.
    #[must_use]
    pub const fn with_start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Sets how long the broker waits for a heartbeat before it removes the member (default 10 s). Must lie between the
    /// broker's `group.min.session.timeout.ms` (6 s by default) and `group.max.session.timeout.ms`.
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 1 h.
    pub fn with_session_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.session_timeout = between(timeout, "the session timeout in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Sets `max.poll.interval.ms` (default 5 min), which must exceed the session timeout. The source polls regardless
    /// of what handlers do, so this limit only affects a hung process.
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 1 day.
    pub fn with_max_poll_interval(mut self, interval: Duration) -> Result<Self, ConfigError> {
        self.max_poll_interval =
            between(interval, "the maximum poll interval in milliseconds", 100, 86_400_000)?;
        Ok(self)
    }

    /// Sets how long a revoked partition waits for in-flight transactions (default 10 s), so that their offsets are
    /// committed before the next owner starts. Must be shorter than the maximum poll interval.
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 1 day.
    pub fn with_drain(mut self, drain: Duration) -> Result<Self, ConfigError> {
        self.drain = between(drain, "the drain timeout in milliseconds", 1, 86_400_000)?;
        Ok(self)
    }

    /// Sets the timeout for closing a source, including the final offset commit (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 1 day.
    pub fn with_close_within(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.close_within = between(longest, "the close timeout in milliseconds", 1, 86_400_000)?;
        Ok(self)
    }

    /// Sets the maximum delay of a delivery released for redelivery (default 10 min). It waits in the client, and later
    /// offsets of its partition cannot be committed until it is settled.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_longest_hold(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.longest_hold = between(longest, "the maximum hold in milliseconds", 1, usize::MAX)?;
        Ok(self)
    }

    /// Sets how many messages of a partition may be settled after an unsettled one before the partition pauses (default
    /// 10,000). A crash redelivers up to this many; the inbox deduplicates them.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_run_ahead(mut self, messages: usize) -> Result<Self, ConfigError> {
        self.run_ahead = at_most(messages, "the run-ahead limit", usize::MAX)?;
        Ok(self)
    }

    /// Sets how many bytes of one partition are read ahead before it is paused (default 16 MiB). All partitions together
    /// stay within half of the consumer's memory budget.
    ///
    /// # Errors
    /// [`ConfigError`] below 1 KiB, or at 2 GiB and above.
    pub fn with_fetch_buffer(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the fetch buffer in KiB";
        at_most(bytes / 1024, WHAT, 2_097_151)?;
        self.fetch_buffer = bytes;
        Ok(self)
    }

    /// Sets how long a publish waits for the broker's acknowledgement before it fails as `Unknown` (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError`] below 100 ms or above 1 h.
    pub fn with_publish_deadline(mut self, deadline: Duration) -> Result<Self, ConfigError> {
        self.publish_deadline = between(deadline, "the publish deadline in milliseconds", 100, 3_600_000)?;
        Ok(self)
    }

    /// Sets the maximum size in bytes of key, headers and body (default 1,048,588, Kafka's default
    /// `message.max.bytes`).
    ///
    /// Larger messages are rejected before sending; the broker enforces any lower topic limit. Retries and dead letters
    /// are limited only by their topic's `max.message.bytes`.
    ///
    /// # Errors
    /// [`ConfigError`] below 1,000 or above 1,000,000,000.
    pub fn with_max_message_size(mut self, bytes: usize) -> Result<Self, ConfigError> {
        const WHAT: &str = "the maximum message size in bytes";
        const LEAST: usize = 1000;
        if at_most(bytes, WHAT, 1_000_000_000)? < LEAST {
            let because = "the client library";
            return Err(ConfigError::TooSmall { what: WHAT, found: bytes, least: LEAST, because });
        }
        self.max_message_size = bytes;
        Ok(self)
    }

    /// Sets the compression codec for published records (default none).
    #[must_use]
    pub const fn with_compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Sets the partition count of declared topics (default: the broker's `num.partitions`). Declaring fails if the
    /// topic exists with a different count. The dead-letter topic always has one partition.
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 100,000.
    pub fn with_partitions(mut self, partitions: u32) -> Result<Self, ConfigError> {
        self.partitions = Some(count(partitions, "the partition count", 100_000)?);
        Ok(self)
    }

    /// Sets the replication factor of declared topics. By default the source topic gets three replicas, fewer on a
    /// smaller cluster, or the broker's `default.replication.factor` if that is higher. Retry and dead-letter topics inherit
    /// the factor of a replicated source topic.
    ///
    /// # Errors
    /// [`ConfigError`] for 0 or above 32,767.
    pub fn with_replication(mut self, replicas: u32) -> Result<Self, ConfigError> {
        self.replication = Some(count(replicas, "the replication factor", 32_767)?);
        Ok(self)
    }

    /// Sets the deduplication window that the startup check assumes when no inbox retention is set (default 7 days).
    /// The check warns if the topic retains records longer, because an offset reset would process them again.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_dedup_window(mut self, window: Duration) -> Result<Self, ConfigError> {
        self.dedup_window = between(window, "the deduplication window in milliseconds", 1, usize::MAX)?;
        Ok(self)
    }

    /// Lets a consumer start although retention can delete unread messages (default `false`): the source topic keeps them for
    /// less than a day, or a retry tier for less than a minute after they are due.
    #[must_use]
    pub const fn with_accept_short_retention(mut self, accept: bool) -> Self {
        self.accept_short_retention = accept;
        self
    }

    /// Checks combinations of settings. The setters have validated each value.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        check_timeouts(self)?;
        security::check(self)?;
        check_names(self)
    }
}

fn count(number: u32, what: &'static str, limit: usize) -> Result<i32, ConfigError> {
    let found = usize::try_from(number).unwrap_or(usize::MAX);
    at_most(found, what, limit)?;
    i32::try_from(number).map_err(|_| ConfigError::TooLarge { what, found, max: limit })
}

fn check_timeouts(config: &Config) -> Result<(), ConfigError> {
    for (shorter, because) in
        [(config.session_timeout, "the session timeout"), (config.drain, "the drain timeout")]
    {
        if shorter >= config.max_poll_interval {
            return Err(ConfigError::TooSmall {
                what: "the maximum poll interval in milliseconds",
                found: millis(config.max_poll_interval),
                least: millis(shorter).saturating_add(1),
                because,
            });
        }
    }
    Ok(())
}

fn check_names(config: &Config) -> Result<(), ConfigError> {
    for (what, name) in [("the group name", &config.group), ("the group instance id", &config.instance)] {
        if name.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError::Empty { what });
        }
    }
    Ok(())
}

fn millis(duration: Duration) -> usize {
    usize::try_from(duration.as_millis()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
