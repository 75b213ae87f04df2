//! Connection and client settings.

mod hosts;
mod url;

use std::path::PathBuf;
use std::time::Duration;

use aftercommit_core::driver::settings::at_most;
use aftercommit_core::{ConfigError, Secret};

pub(crate) use hosts::{Host, Hosts};

/// The default maximum number of unsettled deliveries.
pub(crate) const PREFETCH: u16 = 200;

/// The default `max_message_size` of RabbitMQ 3.
const MAX_MESSAGE_SIZE_ON_3: usize = 128 << 20;

/// The default `max_message_size` since RabbitMQ 4.
const MAX_MESSAGE_SIZE: usize = 16 << 20;

/// The type of the source queues that [`Broker::declare`](aftercommit_core::Broker::declare) creates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueueType {
    /// A replicated, durable queue.
    #[default]
    Quorum,
    /// A durable queue on a single node.
    Classic,
}

impl QueueType {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Classic => "classic",
        }
    }
}

/// The authentication mechanism.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sasl {
    /// User name and password.
    #[default]
    Plain,
    /// The TLS client certificate ([`Config::with_client_certificate`]).
    External,
}

/// Settings for a RabbitMQ connection. Secrets appear neither in `Debug` output nor in errors.
#[derive(Clone, Debug)]
pub struct Config {
    pub(crate) hosts: Hosts,
    pub(crate) tls: bool,
    pub(crate) vhost: String,
    pub(crate) user: String,
    pub(crate) password: Secret,
    pub(crate) sasl: Sasl,
    pub(crate) authority: Option<PathBuf>,
    pub(crate) client_certificate: Option<(PathBuf, PathBuf)>,
    pub(crate) name: String,
    pub(crate) heartbeat: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) publish_deadline: Duration,
    pub(crate) longest_hold: Duration,
    pub(crate) queue_type: QueueType,
    pub(crate) single_active_consumer: Option<bool>,
    pub(crate) assume_no_delivery_limit: bool,
    pub(crate) assumed_delivery_limit: Option<u32>,
    pub(crate) accept_lossy_queue: bool,
    max_message_size: Option<usize>,
    pub(crate) management: Option<Management>,
}

/// Access to the management API, which shows settings that AMQP does not.
#[derive(Clone, Debug)]
pub(crate) struct Management {
    /// Without user, password and trailing slash.
    pub(crate) base: String,
    pub(crate) user: String,
    pub(crate) password: Secret,
}

impl Management {
    pub(crate) fn has_tls(&self) -> bool {
        self.base.starts_with("https:")
    }
}

impl Config {
    /// Parses a URL: `amqp://user:password@host:port,host2:port/vhost`, or `amqps://` for TLS.
    ///
    /// User and password default to `guest`, the host to `localhost`, and the port to 5672 (5671 with TLS). Several hosts
    /// are nodes of one cluster: each connection goes to the first that accepts it. The virtual host defaults to `/`. A `/`
    /// in its name is written `%2f`.
    ///
    /// Query keys: `heartbeat` (seconds), `connection_timeout` (milliseconds), `auth_mechanism` (`plain`, `external`),
    /// `cacertfile`, `certfile`, `keyfile`, `connection_name`, `queue_type` (`quorum`, `classic`), `management` (a
    /// percent-encoded URL, see [`with_management`](Self::with_management)), `assume_delivery_limit` (a number),
    /// `max_message_size` (bytes), and `assume_no_delivery_limit`, `single_active_consumer` and `accept_lossy_queue` (`true`, `false`).
    ///
    /// # Errors
    /// Fails if the URL is invalid or has an unknown query key. The error never contains the URL.
    pub fn new(amqp_url: &str) -> Result<Self, ConfigError> {
        url::parse(amqp_url)
    }

    fn at(hosts: Hosts, tls: bool) -> Self {
        Self {
            hosts,
            tls,
            vhost: "/".to_owned(),
            user: "guest".to_owned(),
            password: Secret::new("guest"),
            sasl: Sasl::Plain,
            authority: None,
            client_certificate: None,
            name: "aftercommit".to_owned(),
            heartbeat: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            publish_deadline: Duration::from_secs(10),
            longest_hold: Duration::from_secs(600),
            queue_type: QueueType::Quorum,
            single_active_consumer: None,
            assume_no_delivery_limit: false,
            assumed_delivery_limit: None,
            accept_lossy_queue: false,
            max_message_size: None,
            management: None,
        }
    }

    /// Sets the user and password, overriding those in the URL.
    #[must_use]
    pub fn with_credentials(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = user.into();
        self.password = Secret::new(password);
        self
    }

    /// Sets the authentication mechanism (default [`Sasl::Plain`]).
    #[must_use]
    pub const fn with_sasl(mut self, sasl: Sasl) -> Self {
        self.sasl = sasl;
        self
    }

    /// Trusts the CA certificates in this PEM file in addition to those of the operating system.
    #[must_use]
    pub fn with_authority(mut self, pem: impl Into<PathBuf>) -> Self {
        self.authority = Some(pem.into());
        self
    }

    /// Sets the TLS client certificate and its private key, both PEM files.
    #[must_use]
    pub fn with_client_certificate(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.client_certificate = Some((certificate.into(), key.into()));
        self
    }

    /// Sets the name under which the broker lists the connections (default `aftercommit`).
    #[must_use]
    pub fn with_connection_name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the heartbeat interval, in whole seconds (default 10 s).
    ///
    /// The lower of this and the server's value applies. A peer that sends nothing for two intervals is considered
    /// dead.
    ///
    /// # Errors
    /// Fails below 1 s, which would disable heartbeats, and above 65,535 s.
    pub fn with_heartbeat(mut self, heartbeat: Duration) -> Result<Self, ConfigError> {
        let seconds = usize::try_from(heartbeat.as_secs()).unwrap_or(usize::MAX);
        at_most(seconds, "the heartbeat in seconds", u16::MAX.into())?;
        self.heartbeat = heartbeat;
        Ok(self)
    }

    /// Sets the timeout for opening a connection, including handshakes (default 5 s).
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        self.connect_timeout = not_zero(timeout, "the connect timeout")?;
        Ok(self)
    }

    /// Sets how long a publish waits for its confirm before it fails as `Unknown` (default 10 s).
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_publish_deadline(mut self, deadline: Duration) -> Result<Self, ConfigError> {
        self.publish_deadline = not_zero(deadline, "the publish deadline")?;
        Ok(self)
    }

    /// Sets the maximum delay for which a released delivery is held in the client (default 10 min).
    ///
    /// Longer delays need retry tiers. A held delivery stays unacknowledged, so keep this well below the broker's
    /// `consumer_timeout` (30 min by default), which covers all delays of a delivery together.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_longest_hold(mut self, longest: Duration) -> Result<Self, ConfigError> {
        self.longest_hold = not_zero(longest, "the longest hold")?;
        Ok(self)
    }

    /// Sets the type of declared source queues (default quorum). Retry tiers and dead-letter queues are always quorum
    /// queues.
    #[must_use]
    pub const fn with_queue_type(mut self, queue_type: QueueType) -> Self {
        self.queue_type = queue_type;
        self
    }

    /// Declares new source queues with a single active consumer, which an ordered subscription does anyway. An existing queue cannot
    /// be changed.
    ///
    /// It also states that a source whose arguments the user may not read has a single active consumer.
    #[must_use]
    pub const fn single_active_consumer(mut self) -> Self {
        self.single_active_consumer = Some(true);
        self
    }

    /// States that neither the source nor the dead-letter queue has a delivery limit, so messages are never republished to
    /// reset their delivery count. If there is a limit after all, restarts and reads of dead letters can lose messages.
    ///
    /// Not needed with [`with_management`](Self::with_management), which shows the limit.
    #[must_use]
    pub const fn assume_no_delivery_limit(mut self) -> Self {
        self.assume_no_delivery_limit = true;
        self
    }

    /// States the delivery limit that a policy sets on the source and dead-letter queues, so that a message is republished before
    /// the limit drops it. A lower `x-delivery-limit` argument still applies.
    ///
    /// Not needed with [`with_management`](Self::with_management), which shows the limit.
    #[must_use]
    pub const fn assume_delivery_limit(mut self, limit: u32) -> Self {
        self.assumed_delivery_limit = Some(limit);
        self
    }

    /// Lets a consumer start on a source queue whose settings lose messages, such as a stream or an auto-delete queue.
    /// [`Broker::check`](aftercommit_core::Broker::check) then warns of them instead of refusing.
    ///
    /// To accept only one expiry or length limit, use
    /// [`Subscription::allow_unsafe_setting`](aftercommit_core::Subscription::allow_unsafe_setting).
    #[must_use]
    pub const fn accept_lossy_queue(mut self) -> Self {
        self.accept_lossy_queue = true;
        self
    }

    /// Sets the server's `max_message_size` in bytes (default: that of the server's version, 16 MiB since RabbitMQ 4 and 128 MiB
    /// before).
    ///
    /// Larger bodies are rejected before they are sent, because the broker would close the channel.
    ///
    /// # Errors
    /// [`ConfigError::Zero`].
    pub fn with_max_message_size(mut self, bytes: usize) -> Result<Self, ConfigError> {
        self.max_message_size = Some(at_most(bytes, "the maximum message size", usize::MAX)?);
        Ok(self)
    }

    /// Sets the URL of the management API, such as `http://user:password@host:15672`.
    ///
    /// [`Broker::check`](aftercommit_core::Broker::check) uses it to inspect bindings, arguments and policies. User and
    /// password default to the AMQP credentials at the time of this call.
    ///
    /// # Errors
    /// Fails if the URL is invalid.
    pub fn with_management(mut self, management_url: &str) -> Result<Self, ConfigError> {
        self.management = Some(url::management(management_url, &self)?);
        Ok(self)
    }

    /// Refuses settings that would be ignored. Called when connecting, because builder methods can follow the URL.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        const NO_TLS: &str =
            "amqp:// has no TLS and sends the password in plain text; use amqps://, or remove this setting";
        let has_tls = self.tls || self.management.as_ref().is_some_and(Management::has_tls);
        let conflicts = [
            (self.authority.is_some() && !has_tls, "cacertfile", NO_TLS),
            (self.client_certificate.is_some() && !has_tls, "certfile with keyfile", NO_TLS),
            (
                self.sasl == Sasl::External && !self.tls,
                "auth_mechanism=external",
                "it needs a TLS client certificate; use amqps://",
            ),
            (
                self.assumed_delivery_limit.is_some() && self.assume_no_delivery_limit,
                "assume_delivery_limit",
                "it contradicts assume_no_delivery_limit; remove one of them",
            ),
        ];
        match conflicts.into_iter().find(|(applies, ..)| *applies) {
            Some((_, what, reason)) => Err(ConfigError::Invalid { what, reason: reason.to_owned() }),
            None => Ok(()),
        }
    }

    /// Applies the defaults that depend on the server's major version.
    pub(crate) fn adapt_to_server(&mut self, major: Option<u32>) {
        if major.is_some_and(|major| major < 4) {
            self.max_message_size.get_or_insert(MAX_MESSAGE_SIZE_ON_3);
        }
    }

    /// The maximum size of a published body, in bytes.
    pub(crate) fn max_message_size(&self) -> usize {
        self.max_message_size.unwrap_or(MAX_MESSAGE_SIZE)
    }

    /// All hosts with their ports, for error messages.
    pub(crate) fn address(&self) -> String {
        self.hosts.to_string()
    }
}

fn not_zero(duration: Duration, what: &'static str) -> Result<Duration, ConfigError> {
    if duration.is_zero() { Err(ConfigError::Zero { what }) } else { Ok(duration) }
}

#[cfg(test)]
mod tests;
