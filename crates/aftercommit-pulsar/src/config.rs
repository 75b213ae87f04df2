//! Connection and client settings.

mod consuming;
mod namespace;
#[cfg(feature = "oauth")]
pub(crate) mod oauth;
mod options;
mod publishing;
mod token;
mod topics;
mod url;

use std::path::PathBuf;
use std::time::Duration;

use aftercommit_core::driver::settings::between;
use aftercommit_core::{ConfigError, Secret};

pub(crate) use namespace::is_part;
pub use options::{Compression, SubscriptionType};

/// Settings for a Pulsar connection. Secrets appear neither in `Debug` output nor in errors.
#[derive(Clone, Debug)]
pub struct Config {
    /// At least one `host:port`, tried in this order.
    pub(crate) hosts: Vec<String>,
    pub(crate) tls: bool,
    pub(crate) tenant: String,
    pub(crate) namespace: String,
    /// The REST API's base URL. `None` derives it from the first host.
    pub(crate) admin: Option<String>,
    pub(crate) token: Option<Secret>,
    pub(crate) token_file: Option<PathBuf>,
    #[cfg(feature = "oauth")]
    pub(crate) oauth: Option<oauth::Tokens>,
    pub(crate) authority: Option<PathBuf>,
    pub(crate) name: String,
    pub(crate) subscription_type: Option<SubscriptionType>,
    pub(crate) subscription: Option<String>,
    pub(crate) partitions: Option<u32>,
    pub(crate) request_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) publish_deadline: Duration,
    pub(crate) longest_hold: Duration,
    pub(crate) close_within: Duration,
    pub(crate) partitions_refresh: Duration,
    pub(crate) probe: Duration,
    pub(crate) chunk_timeout: Duration,
    pub(crate) accept_message_loss: bool,
    pub(crate) accept_plaintext_credentials: bool,
    pub(crate) assume_retention: bool,
    pub(crate) dedup_window: Duration,
    pub(crate) compression: Compression,
    pub(crate) max_message_size: usize,
}

impl Config {
    /// Parses a URL: `pulsar://host:6650,host2:6650/tenant/namespace?key=value`, or `pulsar+ssl://` for TLS.
    ///
    /// The hosts are tried in order until one responds, and the client discovers the other brokers from it. The host
    /// defaults to `localhost` and the port to 6650 (6651 with TLS). Tenant and namespace apply to short topic names
    /// and default to `public/default`. In a query value, write `%`, `&`, `#` and `+` as `%25`, `%26`, `%23` and `%2B`.
    ///
    /// Query keys are named after their `with_…` methods:
    /// - `admin`, `name`, `subscription`, `partitions`
    /// - `tokenfile` ([`with_token_file`](Self::with_token_file)), `token` (prefer a file, because URLs are often
    ///   displayed), `cacertfile` ([`with_authority`](Self::with_authority))
    /// - with the feature `oauth`: `oauth2_issuer`, `oauth2_credentials`, `oauth2_audience`, `oauth2_scope`
    /// - `subscription_type` (`shared`, `key_shared`, `failover`, `exclusive`), `compression` (`none`, `lz4`, `zlib`,
    ///   `zstd`)
    /// - in milliseconds: `request_timeout`, `connect_timeout`, `publish_deadline`, `longest_hold`, `close_within`,
    ///   `partitions_refresh`, `probe`, `chunk_timeout`
    /// - `accept_message_loss`, `accept_plaintext_credentials`, `assume_retention` (`true`, `false`)
    /// - `dedup_window` in seconds, `max_message_size` in bytes
    ///
    /// # Errors
    /// Fails if the URL is invalid or has an unknown query key. The error never contains the URL.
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
            #[cfg(feature = "oauth")]
            oauth: None,
            authority: None,
            name: "aftercommit".to_owned(),
            subscription_type: None,
            subscription: None,
            partitions: None,
            request_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            publish_deadline: Duration::from_secs(10),
            longest_hold: Duration::from_secs(600),
            close_within: Duration::from_secs(10),
            partitions_refresh: Duration::from_secs(30),
            probe: Duration::from_secs(2),
            chunk_timeout: Duration::from_secs(30),
            accept_message_loss: false,
            accept_plaintext_credentials: false,
            assume_retention: false,
            dedup_window: Duration::from_secs(7 * 24 * 3600),
            compression: Compression::None,
            max_message_size: 5_242_880,
        }
    }

    /// Authenticates with this token.
    #[must_use]
    pub fn with_token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(Secret::new(token));
        self
    }

    /// Authenticates with the token in this file. The file is reread for each connection, so the token can be rotated.
    #[must_use]
    pub fn with_token_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.token_file = Some(file.into());
        self
    }

    /// Allows a token or an OAuth 2 client secret to be sent without TLS (default `false`). Use it only on a trusted network.
    #[must_use]
    pub const fn with_accept_plaintext_credentials(mut self, accept: bool) -> Self {
        self.accept_plaintext_credentials = accept;
        self
    }

    /// Trusts the CA certificates in this PEM file, in addition to the Mozilla roots. For the REST API they replace
    /// those roots.
    #[must_use]
    pub fn with_authority(mut self, pem: impl Into<PathBuf>) -> Self {
        self.authority = Some(pem.into());
        self
    }

    /// Sets the prefix of the consumer names that the broker lists (default `aftercommit`).
    #[must_use]
    pub fn with_name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the timeout for requests other than publishes (default 10 s).
    ///
    /// # Errors
    /// Fails below 100 ms and above 5 min.
    pub fn with_request_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.request_timeout = between(timeout, "the request timeout in milliseconds", 100, 300_000)?;
        Ok(self)
    }

    /// Sets the timeout for opening a connection (default 5 s).
    ///
    /// # Errors
    /// Fails below 100 ms and above 5 min.
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.connect_timeout = between(timeout, "the connect timeout in milliseconds", 100, 300_000)?;
        Ok(self)
    }

    /// Fails if settings conflict. Individual values are validated by their setters.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let invalid = |what, reason: &str| Err(ConfigError::Invalid { what, reason: reason.to_owned() });
        if self.token_sources() > 1 {
            return invalid("the token", "use only one of token, tokenfile and the oauth2_ keys");
        }
        if !self.tls && self.authority.is_some() && !self.admin_base().starts_with("https://") {
            return invalid(
                "the CA certificate",
                "pulsar:// has no TLS: the URL must start with pulsar+ssl:// for cacertfile to apply",
            );
        }
        if self.subscription.as_ref().is_some_and(String::is_empty) {
            return Err(ConfigError::Empty { what: "the subscription's name" });
        }
        Ok(())
    }

    /// One service URL per host, in the order in which they are tried.
    pub(crate) fn urls(&self) -> impl Iterator<Item = String> {
        let scheme = if self.tls { "pulsar+ssl" } else { "pulsar" };
        self.hosts.iter().map(move |host| format!("{scheme}://{host}"))
    }

    /// All hosts with their ports, for error messages.
    pub(crate) fn address(&self) -> String {
        self.hosts.join(",")
    }

    /// The REST API's base URL, without a trailing slash.
    pub(crate) fn admin_base(&self) -> String {
        self.admin.clone().unwrap_or_else(|| url::default_admin(self.hosts.first(), self.tls))
    }
}

#[cfg(test)]
mod tests;
