//! How to reach a cluster and how to behave towards it.

mod consuming;
mod options;
mod publishing;
mod token;
mod topics;
mod url;
mod validate;

use std::path::PathBuf;
use std::time::Duration;

use aftercommit_core::settings::between;
use aftercommit_core::{ConfigError, Secret};

pub use options::{Compression, SubscriptionType};

/// Settings of a connection to Pulsar. Secrets are shown by neither `Debug` nor any error.
#[derive(Clone, Debug)]
pub struct Config {
    /// `host:port` of each, asked in this order; at least one.
    pub(crate) hosts: Vec<String>,
    pub(crate) tls: bool,
    pub(crate) tenant: String,
    pub(crate) namespace: String,
    /// `None`: the first host's.
    pub(crate) admin: Option<String>,
    pub(crate) token: Option<Secret>,
    /// Read anew for each connection.
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) authority: Option<PathBuf>,
    pub(crate) name: String,
    pub(crate) subscription_type: SubscriptionType,
    pub(crate) subscription: Option<String>,
    pub(crate) partitions: Option<u32>,
    pub(crate) request_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) publish_deadline: Duration,
    pub(crate) longest_hold: Duration,
    pub(crate) close_within: Duration,
    pub(crate) partitions_refresh: Duration,
    pub(crate) probe: Duration,
    pub(crate) dedup_window: Duration,
    pub(crate) compression: Compression,
    pub(crate) max_message_size: usize,
}

impl Config {
    /// The defaults for a URL: `pulsar://host:6650,host2:6650/tenant/namespace?key=value`, or `pulsar+ssl://` for TLS.
    ///
    /// The hosts are where the client asks first, one after the other until one answers; it learns all others from them.
    /// The host defaults to `localhost`, the port to 6650, with TLS to 6651; tenant and namespace to `public/default`, for
    /// topics that are not named in full. A query value has its `%`, `&`, `#` and `+` written `%25`, `%26`, `%23`, `%2B`.
    ///
    /// Query keys, each named after the `with_…` that it stands for: `admin`, `tokenfile`
    /// ([`with_token_file`](Self::with_token_file)), `token` (better in a file: URLs are shown in many places),
    /// `cacertfile` ([`with_authority`](Self::with_authority)), `name`, `subscription_type` (`shared`, `key_shared`,
    /// `failover`, `exclusive`), `subscription`, `compression` (`none`, `lz4`, `zlib`, `zstd`), `partitions`; in
    /// milliseconds `request_timeout`, `connect_timeout`, `publish_deadline`, `longest_hold`, `close_within`,
    /// `partitions_refresh`, `probe`; in seconds `dedup_window`; in bytes `max_message_size`. Any other key is an error.
    ///
    /// # Errors
    /// [`ConfigError`] when the URL cannot be understood; its text never contains the URL.
    pub fn new(pulsar_url: &str) -> Result<Self, ConfigError> {
        url::parse(pulsar_url)
    }

    fn at(hosts: Vec<String>, tls: bool) -> Self {
        Self {
            hosts,
            tls,
            tenant: "public".to_owned(),
            namespace: "default".to_owned(),
            admin: None,
            token: None,
            token_file: None,
            authority: None,
            name: "aftercommit".to_owned(),
            subscription_type: SubscriptionType::Shared,
            subscription: None,
            partitions: None,
            request_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            publish_deadline: Duration::from_secs(10),
            longest_hold: Duration::from_secs(600),
            close_within: Duration::from_secs(10),
            partitions_refresh: Duration::from_secs(30),
            probe: Duration::from_secs(2),
            dedup_window: Duration::from_secs(7 * 24 * 3600),
            compression: Compression::None,
            max_message_size: 5_242_880,
        }
    }

    /// Proves who we are by this token, as it is.
    #[must_use]
    pub fn with_token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(Secret::new(token));
        self
    }

    /// Proves who we are by the token in this file. It is read anew for each connection, so that it can be renewed.
    #[must_use]
    pub fn with_token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.token_file = Some(file.into());
        self
    }

    /// Trusts the certificates in this PEM file, too, beside those of the Mozilla authorities.
    #[must_use]
    pub fn with_authority(mut self, pem: impl Into<PathBuf>) -> Self {
        self.authority = Some(pem.into());
        self
    }

    /// Sets the name under which the broker lists our consumers (default `aftercommit`).
    #[must_use]
    pub fn with_name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets how long a request may take that is no publish (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError`] for 0 and above 5 min.
    pub fn with_request_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.request_timeout = between(timeout, "the request timeout in milliseconds", 100, 300_000)?;
        Ok(self)
    }

    /// Sets how long opening a connection may take (default 5 s).
    ///
    /// # Errors
    /// [`ConfigError`] for 0 and above 5 min.
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.connect_timeout = between(timeout, "the connect timeout in milliseconds", 100, 300_000)?;
        Ok(self)
    }

    /// Fails where settings contradict each other. Each of them was looked at when it was set.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        validate::consistency(self)
    }

    /// Where the client asks first, one after the other: URLs of one host each.
    pub(crate) fn urls(&self) -> impl Iterator<Item = String> {
        let scheme = if self.tls { "pulsar+ssl" } else { "pulsar" };
        self.hosts.iter().map(move |host| format!("{scheme}://{host}"))
    }

    /// Host and port of each, for errors.
    pub(crate) fn address(&self) -> String {
        self.hosts.join(",")
    }

    /// The base of the REST API, without a `/` at its end.
    pub(crate) fn admin_base(&self) -> String {
        self.admin.clone().unwrap_or_else(|| url::default_admin(self.hosts.first(), self.tls))
    }
}

#[cfg(test)]
mod tests;
