use super::*;

fn answer(failure: Failure) -> PublishError {
    failure.into_error(Destination::new("orders"))
}

fn reported(code: Code) -> Failure {
    Failure::sent(KafkaError::MessageProduction(code), None)
}

#[test]
fn only_what_is_surely_not_kept_is_refused() {
    for code in [
        Code::MessageTimedOut,
        Code::BrokerTransportFailure,
        Code::PurgeInflight,
        Code::PurgeQueue,
        Code::Fatal,
        Code::NotEnoughReplicasAfterAppend,
        Code::RequestTimedOut,
        Code::OutOfOrderSequenceNumber,
        Code::Authentication,
        Code::Unknown,
    ] {
        assert!(matches!(answer(reported(code)), PublishError::Unknown { .. }), "{code:?}");
        let refused = answer(Failure::NotSent(KafkaError::MessageProduction(code)));
        assert!(matches!(refused, PublishError::Refused { later: true, .. }), "{code:?} before it was sent");
    }
    assert!(matches!(answer(Failure::TimedOut { cause: None }), PublishError::Unknown { .. }));
    assert!(matches!(answer(Failure::sent(KafkaError::Canceled, None)), PublishError::Unknown { .. }));
}

#[test]
fn refusals_say_whether_later_may_help() {
    for (code, expected) in [
        (Code::UnknownTopic, true),
        (Code::UnknownPartition, true),
        (Code::TopicAuthorizationFailed, true),
        (Code::NotEnoughReplicas, true),
        (Code::InvalidTopic, false),
        (Code::InvalidRecord, false),
    ] {
        let PublishError::Refused { later, reason, .. } = answer(reported(code)) else { panic!("{code:?}") };
        assert_eq!(later, expected, "{code:?}");
        assert!(!reason.is_empty());
    }
    assert!(matches!(answer(reported(Code::MessageSizeTooLarge)), PublishError::TooLarge { .. }));
}

#[test]
fn what_a_batch_was_refused_for_is_tried_alone() {
    assert!(reported(Code::MessageSizeTooLarge).is_batch_error());
    assert!(reported(Code::InvalidDifferentRecord).is_batch_error());
    assert!(!reported(Code::MessageTimedOut).is_batch_error());
    let local = Failure::NotSent(KafkaError::MessageProduction(Code::MessageSizeTooLarge));
    assert!(!local.is_batch_error(), "the client looks at each record");
}

#[test]
fn the_trouble_of_the_connection_is_named() {
    let failure = Failure::sent(
        KafkaError::MessageProduction(Code::MessageTimedOut),
        Some("Connection refused".to_owned()),
    );
    let text = answer(failure).to_string();
    assert!(text.contains("timed out") && text.contains("Connection refused"), "{text}");
}
