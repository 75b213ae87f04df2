//! Maps the client library's errors to those of `aftercommit-core`, by code and never by text.

use std::io;

use aftercommit_core::BrokerError;
use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use pulsar::Error;
use pulsar::error::{
    AuthenticationError, ConnectionError, ConsumerError, ProducerError, ServiceDiscoveryError,
};
use pulsar::proto::ServerError as Code;

pub(crate) const PRODUCT: &str = "pulsar";

/// The classification of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// No response, or no broker can serve the request at the moment.
    Unreachable,
    /// Wrong credentials or a missing permission.
    Denied,
    /// A topic or subscription is missing or unusable.
    Topology,
    Other,
}

pub(crate) fn kind(error: &Error) -> Kind {
    match cause(error) {
        Cause::Server(code, _) => code.map_or(Kind::Other, kind_of),
        Cause::Connection(ConnectionError::Authentication(AuthenticationError::Custom(_)))
        | Cause::Authentication(AuthenticationError::Custom(_)) => Kind::Denied,
        Cause::Connection(
            ConnectionError::Io(_)
            | ConnectionError::Disconnected
            | ConnectionError::Tls(_)
            | ConnectionError::DnsName(_)
            | ConnectionError::SocketAddr(_)
            | ConnectionError::NotFound
            | ConnectionError::Canceled
            | ConnectionError::Shutdown
            | ConnectionError::Authentication(AuthenticationError::Retriable(_)),
        )
        | Cause::Authentication(AuthenticationError::Retriable(_))
        | Cause::Discovery(
            ServiceDiscoveryError::DnsLookupError
            | ServiceDiscoveryError::Canceled
            | ServiceDiscoveryError::Shutdown,
        ) => Kind::Unreachable,
        Cause::Discovery(ServiceDiscoveryError::NotFound) => Kind::Topology,
        Cause::Connection(_) | Cause::Discovery(_) | Cause::Other => Kind::Other,
    }
}

pub(crate) const fn kind_of(code: Code) -> Kind {
    match code {
        Code::AuthenticationError | Code::AuthorizationError => Kind::Denied,
        Code::ServiceNotReady | Code::TooManyRequests | Code::MetadataError | Code::PersistenceError => {
            Kind::Unreachable
        }
        Code::TopicNotFound
        | Code::SubscriptionNotFound
        | Code::TopicTerminatedError
        | Code::InvalidTopicName
        | Code::IncompatibleSchema
        | Code::ConsumerBusy
        | Code::ConsumerAssignError
        | Code::ProducerBusy
        | Code::ProducerFenced
        | Code::ProducerBlockedQuotaExceededError
        | Code::ProducerBlockedQuotaExceededException
        | Code::NotAllowedError => Kind::Topology,
        _ => Kind::Other,
    }
}

/// The broker's error code, if it returned one.
pub(crate) fn code(error: &Error) -> Option<Code> {
    match cause(error) {
        Cause::Server(code, _) => code,
        _ => None,
    }
}

/// Whether subscribing failed because the subscription has an exclusive consumer, or consumers of another type.
pub(crate) fn is_busy(error: &BrokerError) -> bool {
    let BrokerError::Topology { source: Some(source), .. } = error else { return false };
    source.downcast_ref().and_then(code) == Some(Code::ConsumerBusy)
}

/// The underlying connection error, whichever layer reported it.
pub(crate) fn connection(error: &Error) -> Option<&ConnectionError> {
    match cause(error) {
        Cause::Connection(error) => Some(error),
        _ => None,
    }
}

/// A readable description, using the broker's message if there is one.
pub(crate) fn reason(error: &Error) -> String {
    let text = match cause(error) {
        Cause::Server(Some(code), Some(message)) if !message.is_empty() => {
            format!("{} ({code:?})", first_line(message))
        }
        Cause::Server(Some(code), _) => format!("{code:?}"),
        Cause::Connection(ConnectionError::Disconnected) => "the connection was closed".to_owned(),
        Cause::Connection(ConnectionError::NotFound) => "the address could not be resolved".to_owned(),
        Cause::Connection(ConnectionError::Io(error)) => io_reason(error),
        Cause::Connection(error) => error.to_string(),
        _ => error.to_string(),
    };
    readable(first_line(&text), MAX_FIELD)
}

/// Shortens a REST API message to two lines, because some have a headline before the actual message.
pub(crate) fn without_stack_trace(text: &str) -> String {
    let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).take(2).collect();
    readable(&lines.join(" "), MAX_FIELD)
}

/// Drops the stack trace that brokers append.
fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn io_reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => format!("the request timed out ({error})"),
        _ => error.to_string(),
    }
}

/// Maps the failure of an operation on `place`.
pub(crate) fn operation_failed(
    address: &str,
    place: &str,
    action: &'static str,
    error: Error,
) -> BrokerError {
    let reason = reason(&error);
    let address = || address.to_owned();
    match kind(&error) {
        Kind::Unreachable => {
            let source = Some(Box::new(error) as _);
            BrokerError::Unreachable { product: PRODUCT, address: address(), reason, source }
        }
        Kind::Denied => BrokerError::Denied { product: PRODUCT, address: address(), reason },
        Kind::Topology => {
            BrokerError::Topology { place: place.to_owned(), reason, source: Some(Box::new(error)) }
        }
        Kind::Other => BrokerError::Backend { product: PRODUCT, action, source: Box::new(error) },
    }
}

/// The innermost informative part of an error.
enum Cause<'a> {
    Server(Option<Code>, Option<&'a str>),
    Connection(&'a ConnectionError),
    Discovery(&'a ServiceDiscoveryError),
    Authentication(&'a AuthenticationError),
    Other,
}

fn cause(error: &Error) -> Cause<'_> {
    match error {
        Error::Connection(error)
        | Error::Consumer(ConsumerError::Connection(error))
        | Error::Producer(ProducerError::Connection(error))
        | Error::ServiceDiscovery(ServiceDiscoveryError::Connection(error)) => match error {
            ConnectionError::PulsarError(code, message) => Cause::Server(*code, message.as_deref()),
            error => Cause::Connection(error),
        },
        Error::ServiceDiscovery(ServiceDiscoveryError::Query(code, message)) => {
            Cause::Server(*code, message.as_deref())
        }
        Error::Producer(ProducerError::Fenced) => Cause::Server(Some(Code::ProducerFenced), None),
        Error::Producer(ProducerError::Batch(error)) => cause(error),
        Error::ServiceDiscovery(error) => Cause::Discovery(error),
        Error::Authentication(error) => Cause::Authentication(error),
        _ => Cause::Other,
    }
}

#[cfg(test)]
mod tests;
