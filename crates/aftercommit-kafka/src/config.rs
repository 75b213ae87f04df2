//! Connection, consumer, producer and topic settings.

mod consuming;
mod options;
mod publishing;
mod topics;
mod url;
mod validate;

use std::path::PathBuf;
use std::time::Duration;

use aftercommit_core::settings::between;
use aftercommit_core::{ConfigError, Secret};

pub use options::{Assignor, Compression, Sasl, Start};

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
}

impl Config {
    /// Parses a URL of the form `kafka://user:password@host:9092,host2:9092?key=value`, or `kafkas://` for TLS.
    ///
    /// The hosts are the bootstrap servers. The host defaults to `localhost` and the port to 9092. Without a user, the
    /// client does not authenticate. In the user and password, percent-encode `/` as `%2F`, `@` as `%40`, `:` as `%3A`,
    /// `#` as `%23`, `?` as `%3F` and `%` as `%25`.
    ///
    /// Each query key corresponds to a `with_…` method. Unknown keys and paths are rejected.
    ///
    /// - Authentication: `sasl` (`plain`, `scram-sha-256`, `scram-sha-512`), `cacertfile`
    ///   ([`with_authority`](Self::with_authority)), `certfile` and `keyfile`
    ///   ([`with_client_certificate`](Self::with_client_certificate)).
    /// - Names: `client_id`, `group`, `group_instance_id`.
    /// - Choices: `assignor` (`cooperative-sticky`, `range`), `start` (`earliest`, `latest`), `compression` (`none`,
    ///   `gzip`, `snappy`, `lz4`, `zstd`).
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

    /// Checks combinations of settings. The setters have validated each value.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        validate::timeouts(self)?;
        validate::access(self)
    }
}

#[cfg(test)]
mod tests;
