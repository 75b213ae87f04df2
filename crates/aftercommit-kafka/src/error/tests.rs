use rdkafka::ClientConfig;
use rdkafka::consumer::BaseConsumer;

use super::*;

#[test]
fn error_codes_are_classified_alike_in_every_error_variant() {
    for (code, kind) in [
        (Code::AllBrokersDown, Kind::Unreachable),
        (Code::NotCoordinator, Kind::Unreachable),
        (Code::Authentication, Kind::Denied),
        (Code::UnknownTopicId, Kind::Topology),
        (Code::Fatal, Kind::Other),
    ] {
        let errors: [KafkaError; 3] =
            [KafkaError::AdminOp(code), KafkaError::MetadataFetch(code), KafkaError::Global(code)];
        for error in errors {
            let mapped = broker_error("h:9092", "topic orders", "inspect", error);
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
fn reason_is_the_text_of_the_error_code() {
    assert_eq!(
        reason(&KafkaError::AdminOp(Code::TopicAuthorizationFailed)),
        "Broker: Topic authorization failed"
    );
    assert_eq!(code_text(Code::MessageTimedOut), "Local: Message timed out");
}

#[test]
fn configuration_errors_hide_the_value() {
    let created = ClientConfig::new().set("sasl.mechanism", "hunter2").create::<BaseConsumer>();
    let mut errors = vec![created.err()];
    errors.push(ClientConfig::new().set("acks", "hunter2").create::<BaseConsumer>().err());
    errors.push(ClientConfig::new().set("sasl.password", "hunter2\0").create::<BaseConsumer>().err());
    for error in errors.into_iter().flatten() {
        let shown = format!("{0} {0:?}", config_error(&error));
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}
