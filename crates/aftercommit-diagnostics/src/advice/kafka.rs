use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::Advice;

/// librdkafka reports a refused connection and a wrong protocol with the same code.
pub(super) const UNREACHABLE: Advice = Advice::new(
    "check that Kafka is running, and the URL's host, port (usually 9092) and scheme (kafka: is plain text; kafkas: is \
     TLS and needs a trusted certificate); the brokers' advertised.listeners must also be reachable from here",
);
pub(super) const DENIED: Advice = Advice::new(
    "check the user, password and mechanism (sasl=plain, sasl=scram-sha-256 or sasl=scram-sha-512 in the URL) and the \
     ACLs: `kafka-acls.sh --bootstrap-server HOST:PORT --list` (`demo` and `lab` create and delete topics and a group \
     with the prefix `orders.`)",
);

pub(super) fn advice(error: &KafkaError) -> Option<Advice> {
    let code = match error {
        KafkaError::AdminOp(code) => *code,
        error => error.rdkafka_error_code()?,
    };
    match code {
        Code::Authentication
        | Code::SaslAuthenticationFailed
        | Code::UnsupportedSASLMechanism
        | Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed => Some(DENIED),
        Code::BrokerTransportFailure
        | Code::AllBrokersDown
        | Code::Resolve
        | Code::SSL
        | Code::OperationTimedOut
        | Code::TimedOutQueue
        | Code::RequestTimedOut => Some(UNREACHABLE),
        Code::NotCoordinator
        | Code::CoordinatorNotAvailable
        | Code::CoordinatorLoadInProgress
        | Code::LeaderNotAvailable
        | Code::BrokerNotAvailable => Some(Advice::BUSY),
        _ => None,
    }
}
