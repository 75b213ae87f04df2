//! Maps rdkafka errors to the core error types, by code and never by text.

use aftercommit_core::{BrokerError, ConfigError};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;

pub(crate) const PRODUCT: &str = "kafka";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// No response, or none from the responsible broker.
    Unreachable,
    /// Wrong credentials or a missing permission.
    Denied,
    /// A missing or invalid topic or partition.
    Topology,
    Other,
}

pub(crate) const fn kind(code: Code) -> Kind {
    match code {
        Code::BrokerTransportFailure
        | Code::AllBrokersDown
        | Code::OperationTimedOut
        | Code::MessageTimedOut
        | Code::TimedOutQueue
        | Code::Resolve
        | Code::SSL
        | Code::BrokerDestroy
        | Code::DestroyBroker
        | Code::WaitingForCoordinator
        | Code::RequestTimedOut
        | Code::NetworkException
        | Code::BrokerNotAvailable
        | Code::NotCoordinator
        | Code::CoordinatorLoadInProgress
        | Code::CoordinatorNotAvailable => Kind::Unreachable,
        Code::Authentication
        | Code::SaslAuthenticationFailed
        | Code::UnsupportedSASLMechanism
        | Code::IllegalSASLState
        | Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed => Kind::Denied,
        Code::UnknownTopic
        | Code::UnknownPartition
        | Code::UnknownTopicOrPartition
        | Code::UnknownTopicId
        | Code::InvalidTopic
        | Code::TopicAlreadyExists
        | Code::InvalidPartitions
        | Code::InvalidReplicationFactor
        | Code::InvalidReplicaAssignment
        | Code::InvalidConfig
        | Code::PolicyViolation => Kind::Topology,
        _ => Kind::Other,
    }
}

/// Like `rdkafka_error_code`, but also covers admin errors.
pub(crate) fn code(error: &KafkaError) -> Option<Code> {
    match error {
        KafkaError::AdminOp(code) => Some(*code),
        error => error.rdkafka_error_code(),
    }
}

/// Whether the error reports a missing topic or partition.
pub(crate) fn is_missing(error: &KafkaError) -> bool {
    let codes =
        [Code::UnknownTopicOrPartition, Code::UnknownTopic, Code::UnknownPartition, Code::UnknownTopicId];
    error.rdkafka_error_code().is_some_and(|code| codes.contains(&code))
}

/// A readable reason, in the broker's words where available. Never includes a setting's value.
pub(crate) fn reason(error: &KafkaError) -> String {
    match (error, code(error)) {
        (KafkaError::ClientConfig(_, _, key, _), _) => format!("librdkafka rejected the setting {key}"),
        (KafkaError::ClientCreation(reason), _) => reason.clone(),
        (_, Some(code)) => code_text(code),
        (error, None) => error.to_string(),
    }
}

/// librdkafka's description of a code: `Broker: …` if the broker sent it, `Local: …` if the client detected it.
pub(crate) fn code_text(code: Code) -> String {
    let text = code.to_string();
    // "Name (words)"
    match text.split_once(" (").map(|(_, code_text)| code_text) {
        Some(code_text) => code_text.strip_suffix(')').unwrap_or(code_text).to_owned(),
        None => text,
    }
}

/// Maps a failed `action` on the resource named by `place`.
pub(crate) fn broker_error(
    address: &str,
    place: &str,
    action: &'static str,
    error: KafkaError,
) -> BrokerError {
    let found = code(&error);
    let reason = reason(&error);
    let address = || address.to_owned();
    match found.map_or(Kind::Other, kind) {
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

/// A retryable error for a cluster that responds, but cannot serve a request yet.
pub(crate) fn not_ready(address: &str, reason: String) -> BrokerError {
    BrokerError::Unreachable { product: PRODUCT, address: address.to_owned(), reason, source: None }
}

/// Maps a failure to create a client, which is always due to a setting. Drops the source error, which may contain its
/// value.
pub(crate) fn config_error(error: &KafkaError) -> BrokerError {
    BrokerError::Config(ConfigError::Invalid { what: "the Kafka client", reason: reason(error) })
}

#[cfg(test)]
mod tests;
