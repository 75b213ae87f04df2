use super::*;

fn server(code: Code) -> ConnectionError {
    ConnectionError::PulsarError(Some(code), Some("words\n\tat a.b.C".to_owned()))
}

#[test]
fn codes_have_their_meaning_whatever_error_brought_them() {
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
            let mapped = operation_failed("h:6650", "topic orders", "look", error);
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
fn a_reason_is_the_brokers_words_without_its_stack() {
    assert_eq!(reason(&Error::Connection(server(Code::TopicNotFound))), "words (TopicNotFound)");
    let gone = Error::Producer(ProducerError::Connection(ConnectionError::Disconnected));
    assert_eq!((reason(&gone).as_str(), kind(&gone)), ("the connection was closed", Kind::Unreachable));
}

#[test]
fn what_the_rest_api_says_is_told_without_stack_traces() {
    let text = "\n --- An unexpected error occurred in the server ---\n\nMessage: closed\n\nStacktrace:\n\ta.b.C.d(E.java:1)";
    assert_eq!(
        without_stack_trace(text),
        "--- An unexpected error occurred in the server --- Message: closed"
    );
    assert_eq!(without_stack_trace("Namespace not found"), "Namespace not found");
}
