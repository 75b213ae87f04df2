//! An AMQP connection.

pub(crate) mod tls;
pub(crate) mod wire;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::BrokerError;
use futures_util::future::join;
use lapin::tcp::AsyncTcpStream;
use lapin::uri::{AMQPAuthority, AMQPQueryString, AMQPScheme, AMQPUri, AMQPUserInfo, SASLMechanism};
use lapin::{Channel, Connection, ConnectionProperties};
use rustls_connector::RustlsConnector;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::{Config, Host, Sasl};
use crate::error::{self, PRODUCT, code, reply_code};
use wire::Captured;

/// How long the closing handshake may take before the socket is aborted.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that is aborted on drop. lapin alone would keep its thread and socket while the peer is unresponsive.
#[non_exhaustive]
pub struct Client {
    host: Host,
    connection: Connection,
    captured: Arc<Captured>,
    abort: DropGuard,
}

impl Client {
    /// Connects to the first host that accepts the connection. `purpose` becomes part of the connection's name at the broker.
    pub(crate) async fn open(config: &Config, purpose: &str) -> Result<Self, BrokerError> {
        let tls = tls_connector(config).await?.map(Arc::new);
        let (hosts, mut failures, mut is_denied) = (config.hosts.in_order(), Vec::new(), false);
        for host in &hosts {
            let (reply, error) = match Self::open_at(config, host, tls.clone(), purpose).await {
                Ok(Ok(client)) => {
                    if !failures.is_empty() {
                        tracing::warn!(%host, unavailable = failures.join("; "), "connected to another RabbitMQ node");
                    }
                    return Ok(client);
                }
                Ok(Err(error)) => (reply_code(&error), error::connect_failed(config.address(), error)),
                Err(_) => (None, timed_out(config)),
            };
            match error {
                // The nodes of a cluster have the same users, but each has its own connection limit (`NOT_ALLOWED`).
                BrokerError::Unreachable { reason, .. } | BrokerError::Denied { reason, .. }
                    if hosts.len() > 1 && reply != Some(code::ACCESS_REFUSED) =>
                {
                    is_denied |= reply == Some(code::NOT_ALLOWED);
                    config.hosts.avoid(host);
                    failures.push(format!("{host}: {reason}"));
                }
                error => return Err(error),
            }
        }
        let (product, address, reason) = (PRODUCT, config.address(), failures.join("; "));
        Err(match is_denied {
            true => BrokerError::Denied { product, address, reason },
            false => BrokerError::Unreachable { product, address, reason, source: None },
        })
    }

    async fn open_at(
        config: &Config,
        host: &Host,
        tls: Option<Arc<RustlsConnector>>,
        purpose: &str,
    ) -> Result<Result<Self, lapin::Error>, Elapsed> {
        let abort = CancellationToken::new();
        let guard = abort.clone().drop_guard();
        let captured = Arc::new(Captured::default());
        let Host { name, port } = host.clone();
        let properties = ConnectionProperties::default()
            .with_connection_name(format!("{} ({purpose})", config.name).into())
            .with_client_property("product".into(), "aftercommit".into())
            .with_client_property("version".into(), env!("CARGO_PKG_VERSION").into());
        let sink = Arc::clone(&captured);
        // lapin connects on its own thread, and loses a failure that occurs before the handshake is queued.
        let queued = CancellationToken::new();
        let is_queued = queued.clone();
        let connector = async move |_: AMQPUri, _| {
            let opening = async {
                is_queued.cancelled().await;
                wire::open((&name, port), tls.as_deref(), abort.clone(), Arc::clone(&sink)).await
            };
            let aborted = || Err(std::io::Error::from(std::io::ErrorKind::ConnectionAborted));
            Ok(AsyncTcpStream::Plain(abort.run_until_cancelled(opening).await.unwrap_or_else(aborted)?))
        };
        let opening = Connection::connector(uri(config, host), wire::runtime(), connector, properties);
        // The first poll of `opening` queues the handshake.
        let (opened, ()) = join(timeout(config.connect_timeout, opening), async { queued.cancel() }).await;
        Ok(opened?.map(|connection| Self { host: host.clone(), connection, captured, abort: guard }))
    }

    /// Opens a channel within the connect timeout.
    pub(crate) async fn channel(&self, config: &Config) -> Result<Channel, BrokerError> {
        let opening = timeout(config.connect_timeout, self.connection.create_channel()).await;
        match opening {
            Ok(Ok(channel)) => Ok(channel),
            Ok(Err(error)) => Err(error::connect_failed(config.address(), error)),
            Err(_) => Err(timed_out(config)),
        }
    }

    pub(crate) const fn host(&self) -> &Host {
        &self.host
    }

    /// Public for the crash lab, and exempt from semver.
    #[must_use]
    pub const fn connection(&self) -> &Connection {
        &self.connection
    }

    pub(crate) const fn captured(&self) -> &Arc<Captured> {
        &self.captured
    }

    /// Runs one operation on a temporary channel, because a failure closes the channel.
    pub(crate) async fn on_channel<T>(
        &self,
        config: &Config,
        act: impl AsyncFnOnce(&Channel) -> Result<T, lapin::Error>,
    ) -> Result<Result<T, lapin::Error>, BrokerError> {
        let channel = self.channel(config).await?;
        let Ok(acted) = timeout(config.connect_timeout, act(&channel)).await else {
            return Err(timed_out(config));
        };
        close(&channel).await;
        Ok(acted)
    }

    /// Closes the connection, gracefully if the broker responds.
    pub(crate) async fn close(&self, channel: Option<&Channel>) {
        // lapin reports an error if a connection is closed while a channel is open.
        if let Some(channel) = channel {
            close(channel).await;
        }
        if self.connection.status().connected() {
            // The socket is aborted whether or not the broker responds.
            let _ = timeout(CLOSE_TIMEOUT, self.connection.close(200, "closed".into())).await;
        }
        self.abort.token().cancel();
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("host", &self.host).finish_non_exhaustive()
    }
}

/// Opens a connection to one host for the crash lab, which needs this crate's TLS. It is exempt from semver.
///
/// # Errors
///
/// The outer error is a timeout or an unusable TLS file, and the inner one is the client's.
///
/// # Cancel safety
///
/// Cancel safe: the connection attempt is aborted.
pub async fn open_for_lab(config: &Config) -> Result<lapin::Result<Client>, BrokerError> {
    let tls = tls_connector(config).await?.map(Arc::new);
    let hosts = config.hosts.in_order();
    Client::open_at(config, &hosts[0], tls, "lab").await.map_err(|_| timed_out(config))
}

async fn close(channel: &Channel) {
    if channel.status().connected() {
        // A channel that does not close in time is closed with its connection.
        let _ = timeout(CLOSE_TIMEOUT, channel.close(200, "closed".into())).await;
    }
}

fn timed_out(config: &Config) -> BrokerError {
    BrokerError::Unreachable {
        product: PRODUCT,
        address: config.address(),
        reason: format!("no response within {:?}", config.connect_timeout),
        source: None,
    }
}

fn uri(config: &Config, host: &Host) -> AMQPUri {
    AMQPUri {
        scheme: if config.tls { AMQPScheme::AMQPS } else { AMQPScheme::AMQP },
        authority: AMQPAuthority {
            userinfo: AMQPUserInfo {
                username: config.user.clone(),
                password: config.password.expose().to_owned(),
            },
            host: host.name.clone(),
            port: host.port,
        },
        vhost: config.vhost.clone(),
        query: AMQPQueryString {
            heartbeat: u16::try_from(config.heartbeat.as_secs()).ok(),
            auth_mechanism: Some(match config.sasl {
                Sasl::Plain => SASLMechanism::Plain,
                Sasl::External => SASLMechanism::External,
            }),
            ..AMQPQueryString::default()
        },
    }
}

async fn tls_connector(config: &Config) -> Result<Option<RustlsConnector>, BrokerError> {
    if !config.tls {
        return Ok(None);
    }
    let config = config.clone();
    match tokio::task::spawn_blocking(move || tls::amqp(&config)).await {
        Ok(tls) => Ok(Some(tls?.into())),
        Err(error) => {
            let action = "read the TLS files";
            Err(BrokerError::Backend { product: PRODUCT, action, source: Box::new(error) })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tracing_subscriber::Layer;
    use tracing_subscriber::layer::{Context, SubscriberExt};

    use super::*;

    /// Simulates preemption between lapin's check for an early failure and its queuing of the handshake.
    struct Preempt(Arc<AtomicUsize>);

    impl<S: tracing::Subscriber> Layer<S> for Preempt {
        fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
            // lapin traces once before the check and once after it.
            if event.metadata().target() == "lapin::connection" && self.0.fetch_add(1, Ordering::Relaxed) == 1
            {
                std::thread::sleep(Duration::from_millis(200));
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn refused_connection_is_reported_even_before_the_handshake() {
        let unused = test_servers::ports::reserve().unwrap();
        let config = Config::new(&format!("amqp://127.0.0.1:{}", unused.get())).unwrap();
        let events = Arc::new(AtomicUsize::new(0));
        let subscriber = tracing_subscriber::registry().with(Preempt(Arc::clone(&events)));
        let _default = tracing::subscriber::set_default(subscriber);

        let error = Client::open(&config, "test").await.err().unwrap();

        assert!(events.load(Ordering::Relaxed) >= 2, "lapin's tracing has changed: move the pause");
        let BrokerError::Unreachable { source: Some(source), .. } = &error else { panic!("{error:?}") };
        let kind = source.downcast_ref::<lapin::Error>().unwrap().kind();
        assert!(matches!(kind, lapin::ErrorKind::IOError(io) if io.kind() == ErrorKind::ConnectionRefused));
    }
}
