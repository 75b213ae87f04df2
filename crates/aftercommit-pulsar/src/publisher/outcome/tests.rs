use pulsar::error::{ConnectionError, ProducerError};

use super::*;

fn to() -> Destination {
    Destination::new("orders")
}

fn open_error(code: Code) -> PublishError {
    let message = Some("words of the broker\n\tat a.b.C".to_owned());
    Failure::OpenProducer(Error::Connection(ConnectionError::PulsarError(Some(code), message)))
        .into_error(to())
}

#[test]
fn refusals_are_distinguished_from_unknown_outcomes() {
    for (code, later) in [
        (Code::TopicTerminatedError, Some(true)),
        (Code::AuthorizationError, Some(true)),
        (Code::ProducerBlockedQuotaExceededException, Some(true)),
        (Code::IncompatibleSchema, Some(true)),
        (Code::InvalidTopicName, Some(false)),
        (Code::PersistenceError, None),
        (Code::UnknownError, None),
    ] {
        match (open_error(code), later) {
            (PublishError::Refused { later: found, reason, .. }, Some(later)) if found == later => {
                assert!(reason.contains("words of the broker") && !reason.contains("a.b.C"), "{reason}");
            }
            (PublishError::Unknown { .. }, None) => {}
            (response, _) => panic!("{code:?}: {response:?}"),
        }
    }
}

#[test]
fn closed_producer_and_timeout_yield_an_unknown_outcome() {
    let closed = Failure::Library(Error::Producer(ProducerError::Closed));
    for failure in [closed, Failure::Ended, Failure::timed_out(Some("why".to_owned()))] {
        let response = failure.into_error(to());
        assert!(matches!(response, PublishError::Unknown { .. }), "{response:?}");
    }
    let message = Failure::timed_out(Some("the broker is down".to_owned())).into_error(to()).to_string();
    assert!(message.contains("(the broker is down)"), "{message}");
}

#[test]
fn send_error_reported_as_text_is_a_refusal() {
    let response = |text: &str| {
        let error = ConnectionError::UnexpectedResponse(text.to_owned());
        Failure::from_library(Error::Producer(ProducerError::Connection(error))).into_error(to())
    };
    let text = "BaseCommand { type: SendError, send_error: Some(CommandSendError { producer_id: 0, sequence_id: 21, \
                error: NotAllowedError, message: \"Exceed maximum message size\" }), message: None }";
    for (text, expected) in
        [(text, "Exceed maximum message size (NotAllowedError)"), ("?", "did not store the message")]
    {
        match response(text) {
            PublishError::Refused { later: true, reason, .. } => {
                assert!(reason.contains(expected), "{reason}")
            }
            response => panic!("{response:?}"),
        }
    }
}

#[test]
fn denied_connection_is_a_refusal_and_unreachable_broker_is_unknown() {
    let (product, address, reason) = ("pulsar", "h".to_owned(), "401".to_owned());
    let denied = BrokerError::Denied { product, address: address.clone(), reason: reason.clone() };
    assert!(matches!(Failure::Connect(denied).into_error(to()), PublishError::Refused { later: true, .. }));
    let unavailable = BrokerError::Unreachable { product, address, reason, source: None };
    assert!(matches!(Failure::Connect(unavailable).into_error(to()), PublishError::Unknown { .. }));
}
