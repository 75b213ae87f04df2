//! Connects to a broker by URL.

use std::sync::Arc;

use aftercommit_core::{Broker, BrokerError, ConfigError};

/// A kind of broker that a URL can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Product {
    /// The broker's name in logs, metrics and docs.
    pub name: &'static str,
    /// The schemes of its URLs.
    pub schemes: &'static [&'static str],
    /// The Cargo feature that enables it.
    pub feature: &'static str,
    /// Whether that feature is enabled in this build.
    pub compiled: bool,
    /// Whether messages are published to an exchange and routed to the queues bound to it. Without routes, a publisher
    /// writes to the topic that consumers read, and bindings are refused.
    pub routes: bool,
}

/// Every broker that a URL can select, including those that this build lacks.
pub const PRODUCTS: &[Product] = &[
    Product {
        name: "rabbitmq",
        schemes: &["amqp", "amqps"],
        feature: "rabbitmq",
        compiled: cfg!(feature = "rabbitmq"),
        routes: true,
    },
    Product {
        name: "kafka",
        schemes: &["kafka", "kafkas"],
        feature: "kafka",
        compiled: cfg!(feature = "kafka"),
        routes: false,
    },
    Product {
        name: "pulsar",
        schemes: &["pulsar", "pulsar+ssl"],
        feature: "pulsar",
        compiled: cfg!(feature = "pulsar"),
        routes: false,
    },
    Product {
        name: "sqlqueue",
        schemes: &["sqlqueue"],
        feature: "sqlqueue",
        compiled: cfg!(feature = "sqlqueue"),
        routes: true,
    },
    Product {
        name: "memory",
        schemes: &["memory"],
        feature: "memory",
        compiled: cfg!(feature = "memory"),
        routes: true,
    },
    Product {
        name: "rocketmq",
        schemes: &["rocketmq", "rocketmqs"],
        feature: "rocketmq",
        compiled: cfg!(feature = "rocketmq"),
        routes: false,
    },
];

/// An error from [`connect`] or [`product_of`]. It never contains a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No broker uses this URL scheme.
    #[error("unsupported broker URL scheme {scheme:?}; expected one of {}", known_schemes())]
    UnknownScheme {
        /// The scheme, without the rest of the URL, which may contain a password.
        scheme: String,
    },
    /// The broker's feature is not enabled in this build.
    #[error("{product} is not in this build: enable the feature {feature:?}")]
    NotCompiled {
        /// The broker's name.
        product: &'static str,
        /// The Cargo feature that enables it.
        feature: &'static str,
    },
    /// The URL has an `@` after the host, so its user name or password probably needs percent-encoding.
    #[error(
        "invalid {product} URL: it has an @ after the host; percent-encode the user name and password (/ as %2F, \
         @ as %40, : as %3A, # as %23, ? as %3F, % as %25)"
    )]
    Unencoded {
        /// The broker's name.
        product: &'static str,
    },
    /// The broker is unavailable, or its URL has an invalid setting.
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

impl ConnectError {
    /// Whether a later attempt may succeed without a configuration change.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Broker(error) if error.is_retryable())
    }
}

/// Validates a broker URL without connecting, and returns the kind of broker that it selects.
///
/// # Errors
/// If the scheme is unknown, its feature is disabled, or any part of the URL is invalid.
pub fn product_of(url: &str) -> Result<&'static Product, ConnectError> {
    // Text without a colon may be a password, so the error does not quote it.
    let (scheme, rest) = url.split_once(':').unwrap_or_default();
    let product = PRODUCTS
        .iter()
        .find(|product| product.schemes.contains(&scheme))
        .ok_or_else(|| ConnectError::UnknownScheme { scheme: scheme.to_owned() })?;
    if !product.compiled {
        return Err(ConnectError::NotCompiled { product: product.name, feature: product.feature });
    }
    // Checked first, because a later error could quote part of the password as a host or key.
    if product.name != "sqlqueue" && has_unencoded_password(rest) {
        return Err(ConnectError::Unencoded { product: product.name });
    }
    let settings: Result<(), ConfigError> = match product.name {
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => aftercommit_rabbitmq::Config::new(url).map(drop),
        #[cfg(feature = "kafka")]
        "kafka" => aftercommit_kafka::Config::new(url).map(drop),
        #[cfg(feature = "pulsar")]
        "pulsar" => aftercommit_pulsar::Config::new(url).map(drop),
        #[cfg(feature = "rocketmq")]
        "rocketmq" => aftercommit_rocketmq::Config::new(url).map(drop),
        #[cfg(feature = "sqlqueue")]
        "sqlqueue" => aftercommit_sqlqueue::Config::new(url).map(drop),
        #[cfg(feature = "memory")]
        "memory" => check_memory_url(rest),
        _ => Ok(()),
    };
    settings.map_err(BrokerError::from)?;
    Ok(product)
}

/// An unencoded `/`, `?` or `#` in a password ends the authority early, which leaves the `@` after it.
fn has_unencoded_password(rest: &str) -> bool {
    let rest = rest.strip_prefix("//").unwrap_or(rest);
    let (host, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    !host.contains('@') && tail.contains('@')
}

#[cfg(feature = "memory")]
fn check_memory_url(rest: &str) -> Result<(), ConfigError> {
    if rest.is_empty() {
        return Ok(());
    }
    let reason = "it takes no settings; write `memory:` alone".to_owned();
    Err(ConfigError::Invalid { what: "the in-memory broker URL", reason })
}

/// Connects to the broker that a URL selects.
///
/// | URL | Broker |
/// |---|---|
/// | `amqp://user:password@host:5672/vhost` | RabbitMQ; `amqps:` for TLS |
/// | `kafka://user:password@host:9092,host2:9092` | Kafka; `kafkas:` for TLS |
/// | `pulsar://host:6650/tenant/namespace` | Pulsar; `pulsar+ssl:` for TLS |
/// | `rocketmq://access_key:secret_key@host:8081` | RocketMQ; `rocketmqs:` for TLS |
/// | `sqlqueue:path/to/queue.db` | A queue file, created if it is missing |
/// | `memory:` | A new, empty broker in this process, in real time |
///
/// ```no_run
/// # async fn run() -> Result<(), aftercommit::ConnectError> {
/// let broker = aftercommit::connect("kafka://localhost:9092").await?;
/// assert_eq!(broker.product(), "kafka");
/// # Ok(()) }
/// ```
///
/// # Errors
/// If [`product_of`] rejects the URL, or the broker is unavailable or refuses the connection.
///
/// # Cancel safety
/// Cancel safe: dropping the future leaves no connection open.
pub async fn connect(url: &str) -> Result<Arc<dyn Broker>, ConnectError> {
    let product = product_of(url)?;
    match product.name {
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => {
            let config = aftercommit_rabbitmq::Config::new(url).map_err(BrokerError::from)?;
            Ok(aftercommit_rabbitmq::connect(config).await?)
        }
        #[cfg(feature = "kafka")]
        "kafka" => {
            let config = aftercommit_kafka::Config::new(url).map_err(BrokerError::from)?;
            Ok(aftercommit_kafka::connect(config).await?)
        }
        #[cfg(feature = "pulsar")]
        "pulsar" => {
            let config = aftercommit_pulsar::Config::new(url).map_err(BrokerError::from)?;
            Ok(aftercommit_pulsar::connect(config).await?)
        }
        #[cfg(feature = "rocketmq")]
        "rocketmq" => {
            let config = aftercommit_rocketmq::Config::new(url).map_err(BrokerError::from)?;
            Ok(aftercommit_rocketmq::connect(config).await?)
        }
        #[cfg(feature = "sqlqueue")]
        "sqlqueue" => {
            let config = aftercommit_sqlqueue::Config::new(url).map_err(BrokerError::from)?;
            Ok(aftercommit_sqlqueue::connect(config).await?)
        }
        #[cfg(feature = "memory")]
        "memory" => {
            let settings =
                aftercommit_memory::Settings { time: aftercommit_memory::Time::Real, ..Default::default() };
            Ok(Arc::new(aftercommit_memory::connect(settings).await?))
        }
        _ => Err(ConnectError::NotCompiled { product: product.name, feature: product.feature }),
    }
}

fn known_schemes() -> String {
    PRODUCTS.iter().flat_map(|product| product.schemes).copied().collect::<Vec<_>>().join(", ")
}
