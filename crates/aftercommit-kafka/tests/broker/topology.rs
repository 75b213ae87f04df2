mod dead_letters;

use aftercommit_core::{BrokerError, Destination, Message, Severity, Subscription};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use test_servers::services::kafka::Operator;

use crate::support::{
    Topic, broker, clean_up, config, count, dead, declared, only_finding, operate, operate_on, retries, send,
    subscription,
};

/// Reads a topic's settings with rdkafka.
async fn setting(topic: &str, name: &str) -> String {
    let bootstrap = test_servers::services::kafka::bootstrap().unwrap();
    let client: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", bootstrap).create().unwrap();
    let described =
        client.describe_configs(&[ResourceSpecifier::Topic(topic)], &AdminOptions::new()).await.unwrap();
    let described = described.into_iter().next().unwrap().unwrap();
    described.get(name).unwrap().value.clone().unwrap()
}

#[tokio::test]
async fn declared_topology_has_no_findings_and_is_usable_immediately() {
    let (broker, subscription) = declared(config().with_partitions(4).unwrap(), "clean").await;
    broker.declare(&subscription).await.unwrap();
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    assert_eq!(operate_on(&subscription.source, Operator::ends).await.len(), 4);

    let publisher = broker.publisher().await.unwrap();
    send(&*publisher, Destination::new(&subscription.source), Message::new("1")).await.unwrap();
    let destination = broker.dead_letter(&subscription);
    assert_eq!(destination.name, dead(&subscription));
    send(&*publisher, destination, Message::new("2")).await.unwrap();
    assert_eq!((count(&subscription.source).await, count(&dead(&subscription)).await), (1, 1));

    let dead = dead(&subscription);
    for (name, value) in [
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("cleanup.policy", "delete"),
        ("max.message.bytes", "1064972"),
    ] {
        assert_eq!(setting(&dead, name).await, value, "{name}");
    }
    for retry in retries(&subscription) {
        assert_eq!(operate_on(&retry, Operator::ends).await.len(), 4, "{retry}: wrong partition count");
        for (name, value) in [
            ("retention.ms", "604800000"),
            ("retention.bytes", "-1"),
            ("cleanup.policy", "delete"),
            ("max.message.bytes", "1064972"),
            ("message.timestamp.type", "LogAppendTime"),
        ] {
            assert_eq!(setting(&retry, name).await, value, "{retry}: {name}");
        }
    }
    clean_up(&subscription).await;
}

#[tokio::test]
async fn retry_and_dead_letter_topics_inherit_the_source_size_limit() {
    let broker = broker(config()).await;
    let subscription = subscription("largest");
    operate_on(&subscription.source, |operator, name| {
        operator.create_topic(name, 2, &[("max.message.bytes", "5000000")])
    })
    .await;
    broker.declare(&subscription).await.unwrap();
    for topic in retries(&subscription).into_iter().chain([dead(&subscription)]) {
        assert_eq!(setting(&topic, "max.message.bytes").await, "5016384", "{topic}");
    }
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    clean_up(&subscription).await;
}

#[tokio::test]
async fn concurrent_declarations_succeed() {
    let subscription = subscription("at-once");
    let broker = broker(config()).await;
    let declaring = (0..8).map(|_| broker.declare(&subscription));
    for declared in futures_util::future::join_all(declaring).await {
        declared.unwrap();
    }
    clean_up(&subscription).await;
}

#[tokio::test]
async fn partition_count_mismatch_is_an_error_only_if_configured() {
    let topic = Topic::new("counted", 2, &[]).await;
    let subscription = Subscription::new("tester", &topic.0).unwrap().failures_at_broker();
    let error = broker(config().with_partitions(3).unwrap()).await.declare(&subscription).await.unwrap_err();
    let BrokerError::Topology { place, reason, .. } = &error else { panic!("{error:?}") };
    assert!(place.contains(&topic.0) && reason.contains('2') && reason.contains('3'), "{error}");
    broker(config()).await.declare(&subscription).await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test]
async fn replication_above_the_broker_count_is_a_topology_error() {
    let subscription = subscription("copies");
    let error = broker(config().with_replication(3).unwrap()).await.declare(&subscription).await.unwrap_err();
    let BrokerError::Topology { reason, .. } = &error else { panic!("{error:?}") };
    assert!(reason.contains("replication"), "{reason}");
}

#[tokio::test]
async fn check_reports_missing_topology_without_creating_it() {
    let broker = broker(config()).await;
    let subscription = subscription("missing");
    for _ in 0..2 {
        let findings = broker.check(&subscription).await.unwrap();
        let places: Vec<_> =
            findings.iter().map(|finding| (finding.severity, finding.place.clone())).collect();
        let refused = |topic: &str| (Severity::Refuse, format!("topic {topic}"));
        let mut missing = vec![refused(&subscription.source), refused(&dead(&subscription))];
        missing.extend(retries(&subscription).iter().map(|topic| refused(topic)));
        assert_eq!(places, missing);
    }
}

#[tokio::test]
async fn opening_a_missing_topic_is_a_topology_error() {
    let broker = broker(config()).await;
    let subscription = subscription("unopened");
    for opened in [broker.source(&subscription).await, broker.dead_letters(&subscription).await] {
        let error = opened.err().expect("opening a missing source should fail");
        let BrokerError::Topology { place, reason, .. } = &error else { panic!("{error:?}") };
        assert!(place.contains(&subscription.source) && reason.contains("does not exist"), "{error}");
    }
}

#[tokio::test]
async fn settings_that_lose_messages_are_reported() {
    let (broker, subscription) = declared(config(), "losing").await;
    let source = subscription.source.clone();
    let dead = dead(&subscription);
    let tier = retries(&subscription).remove(3);
    for (topic, setting, bad, good, severity, what) in [
        (&source, "cleanup.policy", "compact", "delete", Severity::Refuse, "compacted"),
        (&source, "retention.bytes", "1000000", "-1", Severity::Refuse, "retention.bytes"),
        (&source, "retention.ms", "60000", "604800000", Severity::Refuse, "1 min only"),
        (&dead, "cleanup.policy", "compact", "delete", Severity::Refuse, "compacted"),
        (&dead, "retention.ms", "86400000", "-1", Severity::Warn, "deleted after 1 d"),
        (&tier, "cleanup.policy", "compact", "delete", Severity::Refuse, "compacted"),
        (&tier, "retention.ms", "3600000", "604800000", Severity::Warn, "after 30 min and are kept for 1 h"),
        (&dead, "max.message.bytes", "1000", "1048588", Severity::Warn, "up to 1000"),
    ] {
        operate_on(topic, move |operator, name| operator.configure_topic(name, &[(setting, bad)])).await;
        let finding = only_finding(&*broker, &subscription).await;
        assert_eq!(finding.severity, severity, "{finding}");
        assert!(finding.place.ends_with(topic.as_str()) && finding.what.contains(what), "{finding}");
        operate_on(topic, move |operator, name| operator.configure_topic(name, &[(setting, good)])).await;
        assert_eq!(broker.check(&subscription).await.unwrap(), []);
    }
    clean_up(&subscription).await;
}

/// A member reads only the tier partitions that match its source partitions, so extra ones have no reader.
#[tokio::test]
async fn tier_with_more_partitions_than_its_source_is_refused() {
    let broker = broker(config()).await;
    let subscription = subscription("beyond");
    let retry = retries(&subscription).remove(1);
    operate_on(&subscription.source, |operator, name| operator.create_topic(name, 2, &[])).await;
    broker.declare(&subscription).await.unwrap();
    operate(move |operator| operator.add_partitions(&retry, 3)).await;
    let finding = only_finding(&*broker, &subscription).await;
    assert!(finding.severity == Severity::Refuse && finding.what.contains("never read"), "{finding}");
    assert!(matches!(broker.declare(&subscription).await, Err(BrokerError::Topology { .. })));
    clean_up(&subscription).await;
}

#[tokio::test]
async fn retention_beyond_the_inbox_and_the_offsets_is_reported() {
    let (broker, subscription) = declared(config(), "endless").await;
    operate_on(&subscription.source, |operator, name| {
        operator.configure_topic(name, &[("retention.ms", "-1")])
    })
    .await;
    let findings = broker.check(&subscription).await.unwrap();
    let texts: Vec<_> = findings.iter().map(|finding| finding.what.as_str()).collect();
    assert!(texts.iter().any(|text| text.contains("records are pruned after 7 d")), "{texts:?}");
    assert!(texts.iter().any(|text| text.contains("offsets.retention.minutes")), "{texts:?}");
    assert!(findings.iter().all(|finding| finding.severity == Severity::Warn));
    clean_up(&subscription).await;
}

#[tokio::test]
async fn bindings_and_invalid_names_are_configuration_errors() {
    let broker = broker(config()).await;
    let routed = subscription("routed").with_binding("exchange", "key");
    let named = Subscription::new("tester", "no such/name").unwrap().failures_at_broker();
    for subscription in [routed, named] {
        assert!(matches!(broker.declare(&subscription).await, Err(BrokerError::Config(_))));
        assert!(matches!(broker.check(&subscription).await, Err(BrokerError::Config(_))));
        assert!(matches!(broker.source(&subscription).await, Err(BrokerError::Config(_))));
        assert!(matches!(broker.dead_letters(&subscription).await, Err(BrokerError::Config(_))));
    }
}
