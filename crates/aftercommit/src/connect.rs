//! Connects to a broker by URL.

use std::sync::Arc;

use aftercommit_core::{BoxFuture, Broker, BrokerError};
#[cfg(feature = "pgqueue")]
use aftercommit_sql::pgqueue;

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
    /// Whether it can keep retries and dead letters. If not, its consumers need their failures in the database.
    pub keeps_failures: bool,
}

/// A connection attempt, which does nothing until it is awaited.
type Connecting = BoxFuture<'static, Result<Arc<dyn Broker>, BrokerError>>;

/// Defines [`PRODUCTS`] and `prepare` from one table. A broker's feature has its name, and its module has `Config::new` and `connect`.
macro_rules! products {
    ($($name:literal => $module:ident { schemes: $schemes:expr, routes: $routes:literal, keeps_failures: $keeps_failures:literal },)+) => {
        /// Every broker that a URL can select, including those that this build lacks.
        pub const PRODUCTS: &[Product] = &[$(
            Product {
                name: $name, schemes: &$schemes, feature: $name, compiled: cfg!(feature = $name), routes: $routes,
                keeps_failures: $keeps_failures,
            }
        ),+];

        /// Parses the URL's settings.
        #[allow(unused_variables, reason = "a build without a broker reads no URL")]
        fn prepare(product: &Product, url: &str) -> Result<Connecting, ConnectError> {
            match product.name {
                $(
                    #[cfg(feature = $name)]
                    $name => {
                        let config = $module::Config::new(url).map_err(BrokerError::from)?;
                        Ok(Box::pin($module::connect(config)))
                    }
                )+
                _ => Err(ConnectError::NotCompiled { product: product.name, feature: product.feature }),
            }
        }
    };
}

products! {
    "rabbitmq" => aftercommit_rabbitmq { schemes: ["amqp", "amqps"], routes: true, keeps_failures: true },
    "kafka" => aftercommit_kafka { schemes: ["kafka", "kafkas"], routes: false, keeps_failures: true },
    "pulsar" => aftercommit_pulsar { schemes: ["pulsar", "pulsar+ssl"], routes: false, keeps_failures: true },
    "sqlqueue" => aftercommit_sqlqueue { schemes: ["sqlqueue"], routes: true, keeps_failures: true },
    "memory" => memory { schemes: ["memory"], routes: true, keeps_failures: true },
    "rocketmq" => aftercommit_rocketmq { schemes: ["rocketmq", "rocketmqs"], routes: false, keeps_failures: true },
    "pgqueue" => pgqueue { schemes: ["postgres", "postgresql"], routes: true, keeps_failures: false },
}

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
    // Checked first, because a later error could quote part of the password as a host or key. A path or a query of the two
    // queues in SQL may contain an `@`, and PostgreSQL's parser has this check itself.
    if !["sqlqueue", "pgqueue"].contains(&product.name) && has_unencoded_password(rest) {
        return Err(ConnectError::Unencoded { product: product.name });
    }
    drop(prepare(product, url)?);
    Ok(product)
}

/// An unencoded `/`, `?` or `#` in a password ends the authority early, which leaves the `@` after it.
fn has_unencoded_password(rest: &str) -> bool {
    let rest = rest.strip_prefix("//").unwrap_or(rest);
    let (host, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    !host.contains('@') && tail.contains('@')
}

/// The in-memory broker has no URL of its own.
#[cfg(feature = "memory")]
mod memory {
    use aftercommit_core::ConfigError;
    use aftercommit_memory::{Settings, Time};

    use super::{Arc, Broker, BrokerError};

    pub(super) struct Config(Settings);

    impl Config {
        pub(super) fn new(url: &str) -> Result<Self, ConfigError> {
            if url == "memory:" {
                return Ok(Self(Settings { time: Time::Real, ..Settings::default() }));
            }
            let reason = "it takes no settings; write `memory:` alone".to_owned();
            Err(ConfigError::Invalid { what: "the in-memory broker URL", reason })
        }
    }

    pub(super) async fn connect(config: Config) -> Result<Arc<dyn Broker>, BrokerError> {
        Ok(Arc::new(aftercommit_memory::connect(config.0).await?))
    }
}

/// Connects to the broker that a URL selects.
///
/// | URL | Broker |
/// |---|---|
/// | `amqp://user:password@host:5672/vhost` | RabbitMQ; `amqps:` for TLS |
/// | `kafkas://user:password@host:9092,host2:9092` | Kafka; `kafka:` without TLS |
/// | `pulsar://host:6650/tenant/namespace` | Pulsar; `pulsar+ssl:` for TLS |
/// | `rocketmqs://access_key:secret_key@host:8081` | RocketMQ; `rocketmq:` without TLS |
/// | `postgres://user:password@host:5432/database` | Tables in PostgreSQL |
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
    let connecting = prepare(product_of(url)?, url)?;
    Ok(connecting.await?)
}

fn known_schemes() -> String {
    PRODUCTS.iter().flat_map(|product| product.schemes).copied().collect::<Vec<_>>().join(", ")
}
