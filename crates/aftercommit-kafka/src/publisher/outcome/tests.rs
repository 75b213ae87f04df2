use super::*;

fn publish_error(failure: Failure) -> PublishError {
    failure.into_error(Destination::new("orders"))
}

fn reported(code: Code) -> Failure {
    Failure::sent(KafkaError::MessageProduction(code), None)
}

#[test]
fn outcome_is_unknown_unless_the_record_was_certainly_not_stored() {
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
        assert!(matches!(publish_error(reported(code)), PublishError::Unknown { .. }), "{code:?}");
        let refused = publish_error(Failure::NotSent(KafkaError::MessageProduction(code)));
        assert!(matches!(refused, PublishError::Refused { later: true, .. }), "{code:?} before it was sent");
    }
    assert!(matches!(publish_error(Failure::TimedOut { cause: None }), PublishError::Unknown { .. }));
    assert!(matches!(publish_error(Failure::sent(KafkaError::Canceled, None)), PublishError::Unknown { .. }));
}

#[test]
fn refusals_report_whether_they_are_retryable() {
    for (code, expected) in [
        (Code::UnknownTopic, true),
        (Code::UnknownPartition, true),
        (Code::TopicAuthorizationFailed, true),
        (Code::NotEnoughReplicas, true),
        (Code::InvalidTopic, false),
        (Code::InvalidRecord, false),
    ] {
        let PublishError::Refused { later, reason, .. } = publish_error(reported(code)) else {
            panic!("{code:?}")
        };
        assert_eq!(later, expected, "{code:?}");
        assert!(!reason.is_empty());
    }
    assert!(matches!(publish_error(reported(Code::MessageSizeTooLarge)), PublishError::TooLarge { .. }));
}

#[test]
fn only_broker_refusals_of_a_batch_are_batch_errors() {
    assert!(reported(Code::MessageSizeTooLarge).is_batch_error());
    assert!(reported(Code::InvalidDifferentRecord).is_batch_error());
    assert!(!reported(Code::MessageTimedOut).is_batch_error());
    let local = Failure::NotSent(KafkaError::MessageProduction(Code::MessageSizeTooLarge));
    assert!(!local.is_batch_error(), "the client checks each record individually");
}

#[test]
fn timeout_error_includes_the_connection_failure() {
    let failure = Failure::sent(
        KafkaError::MessageProduction(Code::MessageTimedOut),
        Some("Connection refused".to_owned()),
    );
    let text = publish_error(failure).to_string();
    assert!(text.contains("timed out") && text.contains("Connection refused"), "{text}");
}
