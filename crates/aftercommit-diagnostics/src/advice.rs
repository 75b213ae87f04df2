//! Chooses advice by an error's type, kind or code, never by its text.

#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "_database")]
pub(crate) mod sql;

use std::error::Error;
use std::io::{self, ErrorKind};

use aftercommit::ConnectError;
use aftercommit::core::{BrokerError, StoreError};

/// What the operator of an installed program can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Advice {
    /// The advice, on one line.
    pub text: &'static str,
}

const SELF_EXPLANATORY: Advice = Advice::new("fix the cause named above, then run the command again");
const UNKNOWN: Advice = Advice::new("see the messages above; set RUST_LOG=info for more detail");
const PULSAR_UNREACHABLE: Advice = Advice::new(
    "check that Pulsar is running, and the URL's host, port and scheme (pulsar: is plain text, usually port 6650; \
     pulsar+ssl: is TLS, usually port 6651, and needs a trusted certificate; `admin=…` sets the REST API's address); the \
     broker's advertisedAddress must also be reachable from here",
);
const ROCKETMQ_UNREACHABLE: Advice = Advice::new(
    "check that RocketMQ 5 and its gRPC proxy are running, and the URL's host, port and scheme (the proxy's port is usually \
     8081; rocketmq: is plain text; rocketmqs: is TLS and needs a trusted certificate); with `nameserver=…` (usually port \
     9876), the name server and each broker's brokerIP1 must also be reachable from here",
);
const ROCKETMQ_DENIED: Advice = Advice::new(
    "check the access keys (rocketmq://ACCESS_KEY:SECRET_KEY@HOST) and their permissions: `mqadmin getAcl -s User:ACCESS_KEY`",
);
const PULSAR_DENIED: Advice = Advice::new(
    "check the token (`tokenfile=…` or `token=…` in the URL) and its role's permissions: `pulsar-admin namespaces \
     permissions TENANT/NAMESPACE`",
);

impl Advice {
    /// The server is starting, stopping or overloaded.
    pub const BUSY: Self = Self::new("the server is starting, stopping or busy; try again shortly");
    /// The connection was refused.
    pub const NOT_LISTENING: Self =
        Self::new("check that the server is running and listens on that host and port");
    /// The server did not respond in time.
    pub const TIMED_OUT: Self =
        Self::new("check the port, that the server is responsive, and that no firewall drops the connection");
    /// The host name did not resolve, or the network failed in another way.
    pub const UNKNOWN_HOST: Self = Self::new("check the host name and the network");

    /// Creates advice from one line of text.
    #[must_use]
    pub const fn new(text: &'static str) -> Self {
        Self { text }
    }

    /// Returns the advice for the first recognised error in a source chain.
    ///
    /// If none has specific advice, this is `fallback`, or general advice without one.
    #[must_use]
    pub fn of(error: Option<&(dyn Error + 'static)>, fallback: Option<&'static str>) -> Self {
        let found = std::iter::successors(error, |&link| link.source()).find_map(of_link).unwrap_or(UNKNOWN);
        match fallback {
            Some(text) if [UNKNOWN, SELF_EXPLANATORY].contains(&found) => Self::new(text),
            _ => found,
        }
    }
}

fn of_link(error: &(dyn Error + 'static)) -> Option<Advice> {
    if let Some(ConnectError::Broker(error)) = error.downcast_ref() {
        return of_broker(error);
    }
    if let Some(error) = error.downcast_ref() {
        return of_broker(error);
    }
    // Without a source, the store found the problem itself and names the fix.
    if error.is::<StoreError>() && error.source().is_none() {
        return Some(SELF_EXPLANATORY);
    }
    #[cfg(feature = "rabbitmq")]
    if let Some(error) = error.downcast_ref() {
        return rabbitmq::advice(error);
    }
    #[cfg(feature = "kafka")]
    if let Some(error) = error.downcast_ref() {
        return kafka::advice(error);
    }
    #[cfg(feature = "_database")]
    if let Some(advice) = sql::advice(error) {
        return Some(advice);
    }
    error.downcast_ref::<io::Error>().map(|error| of_io(error.kind()))
}

fn of_broker(error: &BrokerError) -> Option<Advice> {
    Some(match error {
        BrokerError::Unreachable { product: "sqlqueue", .. }
        | BrokerError::Denied { product: "sqlqueue", .. }
        | BrokerError::Topology { .. }
        | BrokerError::Config(_) => SELF_EXPLANATORY,
        #[cfg(feature = "kafka")]
        BrokerError::Unreachable { product: "kafka", .. } => kafka::UNREACHABLE,
        #[cfg(feature = "kafka")]
        BrokerError::Denied { product: "kafka", .. } => kafka::DENIED,
        BrokerError::Denied { product: "pgqueue", .. } => SELF_EXPLANATORY,
        BrokerError::Unreachable { product: "pulsar", .. } => PULSAR_UNREACHABLE,
        BrokerError::Denied { product: "pulsar", .. } => PULSAR_DENIED,
        BrokerError::Unreachable { product: "rocketmq", .. } => ROCKETMQ_UNREACHABLE,
        BrokerError::Denied { product: "rocketmq", .. } => ROCKETMQ_DENIED,
        BrokerError::Unreachable { source: None, .. } => Advice::TIMED_OUT,
        #[cfg(feature = "rabbitmq")]
        BrokerError::Denied { product: "rabbitmq", .. } => rabbitmq::DENIED,
        _ => return error.source().and_then(of_link),
    })
}

/// Advice for a failed connection. `wrong_protocol` names the ports and TLS settings of the expected server.
#[cfg(any(feature = "rabbitmq", feature = "_database"))]
const fn of_connection(kind: ErrorKind, wrong_protocol: Advice) -> Advice {
    match kind {
        ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
            Advice::NOT_LISTENING
        }
        ErrorKind::TimedOut | ErrorKind::WouldBlock => Advice::TIMED_OUT,
        ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted
        | ErrorKind::UnexpectedEof
        | ErrorKind::BrokenPipe
        | ErrorKind::InvalidData => wrong_protocol,
        _ => Advice::UNKNOWN_HOST,
    }
}

/// Advice for an I/O error that no client wraps, which usually concerns a file.
const fn of_io(kind: ErrorKind) -> Advice {
    match kind {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            Advice::new("free space on that disk, or use another path")
        }
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            Advice::new("give this user write access to that path, or use another one")
        }
        ErrorKind::NotFound
        | ErrorKind::NotADirectory
        | ErrorKind::AlreadyExists
        | ErrorKind::IsADirectory => Advice::new("check that path, or use another one"),
        ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
            Advice::NOT_LISTENING
        }
        ErrorKind::TimedOut => Advice::TIMED_OUT,
        _ => UNKNOWN,
    }
}

#[cfg(test)]
mod tests;
