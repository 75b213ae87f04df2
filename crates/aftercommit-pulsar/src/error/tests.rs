use super::*;

fn server(code: Code) -> ConnectionError {
    ConnectionError::PulsarError(Some(code), Some("words\n\tat a.b.C".to_owned()))
}

#[test]
fn error_codes_are_classified_alike_in_every_error_variant() {
    for (code, kind) in [
        (Code::AuthorizationError, Kind::Denied),
        (Code::TopicNotFound, Kind::Topology),
        (Code::ServiceNotReady, Kind::Unreachable),
        (Code::ChecksumError, Kind::Other),
    ] {
        let errors = [
            Error::Connection(server(code)),
            Error::Consumer(ConsumerError::Connection(server(code))),
            Error::Producer(ProducerError::Connection(server(code))),
            Error::ServiceDiscovery(ServiceDiscoveryError::Query(Some(code), None)),
        ];
        for error in errors {
            let mapped = operation_failed("h:6650", "topic orders", "inspect", error);
            let found = match mapped {
                BrokerError::Unreachable { .. } => Kind::Unreachable,
                BrokerError::Denied { .. } => Kind::Denied,
                BrokerError::Topology { .. } => Kind::Topology,
                _ => Kind::Other,
            };
            assert_eq!(found, kind, "{code:?}");
        }
    }
}

#[test]
fn reason_is_the_broker_message_without_its_stack_trace() {
    assert_eq!(reason(&Error::Connection(server(Code::TopicNotFound))), "words (TopicNotFound)");
    let gone = Error::Producer(ProducerError::Connection(ConnectionError::Disconnected));
    assert_eq!((reason(&gone).as_str(), kind(&gone)), ("the connection was closed", Kind::Unreachable));
}

#[test]
fn rest_api_errors_omit_stack_traces() {
    let text = "\n --- An unexpected error occurred in the server ---\n\nMessage: closed\n\nStacktrace:\n\ta.b.C.d(E.java:1)";
    assert_eq!(
        without_stack_trace(text),
        "--- An unexpected error occurred in the server --- Message: closed"
    );
    assert_eq!(without_stack_trace("Namespace not found"), "Namespace not found");
}
