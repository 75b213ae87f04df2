use pulsar::error::{ConnectionError, ProducerError};

use super::*;

fn to() -> Destination {
    Destination::new("orders")
}

fn not_opened(code: Code) -> PublishError {
    let words = Some("words of the broker\n\tat a.b.C".to_owned());
    Failure::OpenProducer(Error::Connection(ConnectionError::PulsarError(Some(code), words))).into_error(to())
}

#[test]
fn refusals_are_told_from_what_is_open() {
    for (code, later) in [
        (Code::TopicTerminatedError, Some(true)),
        (Code::AuthorizationError, Some(true)),
        (Code::ProducerBlockedQuotaExceededException, Some(true)),
        (Code::IncompatibleSchema, Some(true)),
        (Code::InvalidTopicName, Some(false)),
        (Code::PersistenceError, None),
        (Code::UnknownError, None),
    ] {
        match (not_opened(code), later) {
            (PublishError::Refused { later: found, reason, .. }, Some(later)) if found == later => {
                assert!(reason.contains("words of the broker") && !reason.contains("a.b.C"), "{reason}");
            }
            (PublishError::Unknown { .. }, None) => {}
            (response, _) => panic!("{code:?}: {response:?}"),
        }
    }
}

#[test]
fn what_may_have_been_kept_is_unknown() {
    let closed = Failure::Library(Error::Producer(ProducerError::Closed));
    for failure in [closed, Failure::Ended, Failure::timed_out(Some("why".to_owned()))] {
        let response = failure.into_error(to());
        assert!(matches!(response, PublishError::Unknown { .. }), "{response:?}");
    }
    let why = Failure::timed_out(Some("the broker is down".to_owned())).into_error(to()).to_string();
    assert!(why.contains("(the broker is down)"), "{why}");
}

#[test]
fn a_refusal_that_the_library_writes_out_is_one() {
    let response = |text: &str| {
        let error = ConnectionError::UnexpectedResponse(text.to_owned());
        Failure::from_library(Error::Producer(ProducerError::Connection(error))).into_error(to())
    };
    let text = "BaseCommand { type: SendError, send_error: Some(CommandSendError { producer_id: 0, sequence_id: 21, \
                error: NotAllowedError, message: \"Exceed maximum message size\" }), message: None }";
    for (text, words) in
        [(text, "Exceed maximum message size (NotAllowedError)"), ("?", "did not store the message")]
    {
        match response(text) {
            PublishError::Refused { later: true, reason, .. } => assert!(reason.contains(words), "{reason}"),
            response => panic!("{response:?}"),
        }
    }
}

#[test]
fn who_is_not_let_in_is_refused_and_who_finds_nobody_is_not() {
    let (product, address, reason) = ("pulsar", "h".to_owned(), "401".to_owned());
    let denied = BrokerError::Denied { product, address: address.clone(), reason: reason.clone() };
    assert!(matches!(Failure::Connect(denied).into_error(to()), PublishError::Refused { later: true, .. }));
    let unavailable = BrokerError::Unreachable { product, address, reason, source: None };
    assert!(matches!(Failure::Connect(unavailable).into_error(to()), PublishError::Unknown { .. }));
}
