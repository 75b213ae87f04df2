//! A small client for RocketMQ's gRPC API. It knows nothing of subscriptions or leases, so a library could replace it.

mod connection;
pub(crate) mod handle;
mod member;
pub mod proto;
mod signature;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use aftercommit_core::ConfigError;
use parking_lot::Mutex;
use tonic::transport::{Certificate, ClientTlsConfig};

use crate::config::Config;
use crate::error::ClientError;
use connection::{Connection, host};
pub(crate) use member::{LONG_POLL, MAX_BATCH};
pub use member::{Member, Session};
use proto::{code, permission};
pub(crate) use signature::sign;

/// Connects to the proxies on demand. Connections close when the client and its members are dropped.
#[derive(Debug)]
pub struct Client {
    pub(crate) config: Arc<Config>,
    id: String,
    tls: Option<ClientTlsConfig>,
    connections: Mutex<HashMap<Vec<String>, Arc<Connection>>>,
}

/// Where a topic is stored.
#[derive(Clone, Debug)]
pub struct Route {
    /// The message types that the topic accepts. Empty if the proxy does not say.
    pub(crate) types: Vec<i32>,
    /// The master brokers, sorted by name.
    pub brokers: Vec<BrokerRoute>,
}

/// One broker of a topic.
#[derive(Clone, Debug)]
pub struct BrokerRoute {
    pub(crate) name: String,
    pub(crate) readable_queues: usize,
    pub(crate) is_writable: bool,
    pub(crate) has_write_only_queue: bool,
    connection: Arc<Connection>,
}

impl Route {
    /// Whether the topic takes only messages with a message group.
    pub(crate) fn is_fifo(&self) -> bool {
        self.types == [proto::message_type::FIFO]
    }

    /// Whether each key's messages are stored in one queue. Other topics spread them over all their queues.
    pub(crate) fn can_keep_order(&self) -> bool {
        let has_one_queue = match &self.brokers[..] {
            [broker] => broker.readable_queues <= 1 && !broker.has_write_only_queue,
            _ => false,
        };
        has_one_queue || self.accepts(proto::message_type::FIFO)
    }

    pub(crate) fn accepts(&self, message_type: i32) -> bool {
        self.types.is_empty() || self.types.contains(&message_type)
    }
}

impl Client {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// Fails if the CA certificates cannot be read, or if access keys would be used without TLS.
    pub fn new(config: Arc<Config>) -> Result<Self, ConfigError> {
        config.check_plaintext()?;
        let tls = match &config.authority {
            Some(file) => {
                let pem = std::fs::read(file).map_err(|error| ConfigError::Invalid {
                    what: "the CA certificate",
                    reason: format!("failed to read {}: {error}", file.display()),
                })?;
                Some(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)))
            }
            None => config.tls.then(|| ClientTlsConfig::new().with_native_roots()),
        };
        Ok(Self { config, id: client_id(), tls, connections: Mutex::default() })
    }

    fn connection(&self, addresses: Vec<String>) -> Arc<Connection> {
        let mut connections = self.connections.lock();
        let new = |addresses: &Vec<String>| {
            Arc::new(Connection::new(Arc::clone(&self.config), self.tls.clone(), addresses.clone()))
        };
        Arc::clone(connections.entry(addresses).or_insert_with_key(new))
    }

    /// Makes later requests use new connections, after one that the caller cancelled got no response in time.
    pub(crate) fn reconnect(&self) {
        self.connections.lock().values().for_each(|it| it.discard());
    }

    /// Verifies the hosts, certificates and access keys, with a request that needs no permission. Cancel safe.
    pub(crate) async fn authenticate(&self) -> Result<(), ClientError> {
        let connection = self.connection(self.config.hosts.clone());
        let request = proto::MemberRequest::default();
        let (response, from): (proto::StatusResponse, _) =
            connection.repeatable("Heartbeat", &self.id, request).await?;
        match from.check(response.status) {
            // The proxy authenticates the request before it looks for the client's session.
            Err(error) if error.code() == Some(code::UNRECOGNIZED_CLIENT_TYPE) => Ok(()),
            result => result,
        }
    }

    /// Finds the brokers of a topic.
    ///
    /// # Errors
    /// Fails if the topic does not exist, access is denied, or no proxy responds.
    ///
    /// # Cancel safety
    /// Cancel safe: it is read-only.
    pub async fn route(&self, topic: &str) -> Result<Route, ClientError> {
        let request = proto::QueryRouteRequest {
            topic: proto::resource(topic),
            endpoints: Some(endpoints(&self.config)),
        };
        let connection = self.connection(self.config.hosts.clone());
        let (response, from): (proto::QueryRouteResponse, _) =
            connection.repeatable("QueryRoute", &self.id, request).await?;
        from.check(response.status)?;
        let (mut types, mut brokers) = (Vec::new(), BTreeMap::new());
        for queue in response.message_queues {
            let Some(broker) = queue.broker.filter(|broker| broker.id == 0) else { continue };
            types = queue.accept_message_types.into_iter().filter(|kind| *kind != 0).collect();
            let entry = brokers.entry(broker.name.clone()).or_insert_with(|| BrokerRoute {
                name: broker.name,
                readable_queues: 0,
                is_writable: false,
                has_write_only_queue: false,
                connection: self
                    .connection(reachable(&self.config.hosts, broker.endpoints.unwrap_or_default())),
            });
            let is_readable = matches!(queue.permission, permission::READ | permission::READ_WRITE);
            entry.readable_queues += usize::from(is_readable);
            entry.has_write_only_queue |= queue.permission == permission::WRITE;
            entry.is_writable |= matches!(queue.permission, permission::WRITE | permission::READ_WRITE);
        }
        Ok(Route { types, brokers: brokers.into_values().collect() })
    }

    /// Sends one message once, and returns RocketMQ's id for it.
    ///
    /// # Errors
    /// Fails if the message is refused, or is not confirmed within the publish deadline.
    ///
    /// # Cancel safety
    /// If cancelled, the message may or may not be stored.
    pub async fn send(&self, to: &BrokerRoute, message: proto::Message) -> Result<String, ClientError> {
        let request = proto::SendMessageRequest { messages: vec![message] };
        let (response, from): (proto::SendMessageResponse, _) =
            to.connection.unary("SendMessage", &self.id, request, self.config.publish_deadline).await?;
        // The entry has the reason for a failed flush or replication; the response repeats only its code.
        match response.entries.into_iter().next() {
            Some(entry) => from.check(entry.status).map(|()| entry.message_id),
            None => from.check(response.status).and_then(|()| Err(from.incomplete())),
        }
    }
}

/// Tells this crate's clients from others at the broker.
pub(crate) const CLIENT_ID_PREFIX: &str = "aftercommit@";

fn client_id() -> String {
    format!("{CLIENT_ID_PREFIX}{}@{}", std::process::id(), uuid::Uuid::new_v4().simple())
}

fn endpoints(config: &Config) -> proto::Endpoints {
    let address = |text: &String| proto::Address {
        host: host(text).to_owned(),
        port: text.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or_default(),
    };
    proto::Endpoints {
        scheme: proto::ADDRESS_SCHEME_DOMAIN_NAME,
        addresses: config.hosts.iter().map(address).collect(),
    }
}

/// The addresses through which a broker is reached.
///
/// A proxy in cluster mode advertises the hosts of the request, and one in local mode the broker's own host. Both
/// advertise the port that they listen on, which differs behind a load balancer, so a configured host keeps its port.
fn reachable(configured: &[String], advertised: proto::Endpoints) -> Vec<String> {
    let is_advertised = |text: &&String| advertised.addresses.iter().any(|it| it.host == host(text));
    let known: Vec<_> = configured.iter().filter(is_advertised).cloned().collect();
    if advertised.addresses.is_empty() {
        return configured.to_vec();
    }
    if !known.is_empty() {
        return known;
    }
    let text = |proto::Address { host, port }| {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    };
    advertised.addresses.into_iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_hosts_keep_their_port_and_others_are_used_as_advertised() {
        let configured = ["a:1".to_owned(), "b:2".to_owned(), "[::1]:3".to_owned()];
        let via = |hosts: &[&str]| {
            let addresses = hosts.iter().map(|host| proto::Address { host: (*host).to_owned(), port: 8081 });
            reachable(&configured, proto::Endpoints { scheme: 0, addresses: addresses.collect() })
        };
        assert_eq!(via(&["a", "b", "::1"]), configured);
        assert_eq!(via(&[]), configured);
        assert_eq!(via(&["b"]), ["b:2"]);
        assert_eq!(via(&["10.0.0.7", "fe80::7"]), ["10.0.0.7:8081", "[fe80::7]:8081"]);
    }
}
