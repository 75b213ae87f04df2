use std::time::Duration;

use aftercommit_core::{BrokerError, Message, Severity, Subscription};
use aftercommit_pulsar::SubscriptionType;
use serde_json::{Value, json};

use crate::shared::{
    Topic, broker, clean_up, client, config, dead, declared, only_finding, operate, operate_on, retry, send,
    subscription, unique,
};

#[tokio::test]
async fn declared_topology_has_no_findings_and_is_usable_immediately() {
    let (broker, subscription) = declared(config().with_partitions(4).unwrap(), "clean").await;
    broker.declare(&subscription).await.unwrap();
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    let publisher = broker.publisher().await.unwrap();
    let destination = broker.dead_letter(&subscription);
    send(&*publisher, destination.clone(), Message::new("dead letter")).await.unwrap();
    let to = aftercommit_core::Destination::new(&subscription.source);
    send(&*publisher, to, Message::new("order")).await.unwrap();
    let (source, dead, retry) = (subscription.source.clone(), dead(&subscription), retry(&subscription));
    assert_eq!(destination.name, dead);
    let seen = operate(move |operator| {
        let backlog = |topic: &str| operator.backlog(topic, "tester").map(|backlog| backlog.entries);
        let partitions =
            (operator.partitions(&source)?, operator.partitions(&dead)?, operator.partitions(&retry)?);
        Ok((partitions, backlog(&source)?, backlog(&dead)?))
    })
    .await;
    assert_eq!(seen, ((4, 0, 0), 1, 1), "messages should be retained for a later consumer");
    clean_up(&subscription).await;
}

#[tokio::test]
async fn subscription_starts_at_the_earliest_message_and_accepts_any_name() {
    let broker = broker(config()).await;
    let subscription =
        Subscription::new("bil/ling é", format!("{}ö:+%# x", unique("named"))).unwrap().failures_at_broker();
    let to = Topic::named(subscription.source.clone(), None).await.to();
    send(&*broker.publisher().await.unwrap(), to, Message::new("before")).await.unwrap();
    broker.declare(&subscription).await.unwrap();
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    let (source, dead) = (subscription.source.clone(), broker.dead_letter(&subscription).name);
    let retry = broker.again(&subscription, Message::default(), Duration::ZERO).unwrap();
    assert!(dead.ends_with(".bil_2fling_20_c3_a9.dead"), "{dead}");
    let entries = operate(move |operator| {
        let backlog = operator.backlog(&source, "bil_2fling_20_c3_a9")?.entries;
        let topics = [source, dead, retry.destination.name];
        topics.iter().try_for_each(|topic| operator.delete_topic(topic)).map(|()| backlog)
    });
    assert_eq!(entries.await, 1);
}

#[tokio::test]
async fn concurrent_declarations_succeed() {
    let subscription = subscription("at-once");
    let broker = broker(config().with_partitions(2).unwrap()).await;
    let declaring = (0..8).map(|_| broker.declare(&subscription));
    for declared in futures_util::future::join_all(declaring).await {
        declared.unwrap();
    }
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    clean_up(&subscription).await;
}

#[tokio::test]
async fn partition_count_mismatch_is_an_error_only_if_configured() {
    for existing in [None, Some(2)] {
        let topic = Topic::new("counted", existing).await;
        let subscription = Subscription::new("tester", &topic.0).unwrap().failures_at_broker();
        let error =
            broker(config().with_partitions(3).unwrap()).await.declare(&subscription).await.unwrap_err();
        let BrokerError::Topology { place, reason, .. } = &error else { panic!("{error:?}") };
        assert!(place.contains(&topic.0) && reason.contains('3'), "{error}");
        broker(config()).await.declare(&subscription).await.unwrap();
        clean_up(&subscription).await;
    }
}

#[tokio::test]
async fn missing_namespace_is_a_topology_error() {
    let subscription =
        Subscription::new("tester", format!("public/{}/orders", unique("no"))).unwrap().failures_at_broker();
    let broker = broker(config()).await;
    let error = broker.declare(&subscription).await.unwrap_err();
    let BrokerError::Topology { reason, .. } = &error else { panic!("{error:?}") };
    assert!(reason.contains("Namespace"), "{reason}");
}

#[tokio::test]
async fn check_reports_missing_topology_without_creating_it() {
    let broker = broker(config()).await;
    let subscription = subscription("missing");
    let places = async || {
        let findings = broker.check(&subscription).await.unwrap();
        assert!(findings.iter().all(|finding| finding.severity == Severity::Refuse), "{findings:?}");
        findings.into_iter().map(|finding| finding.place).collect::<Vec<_>>()
    };
    let full = |topic: &str| format!("topic persistent://public/default/{topic}");
    let topics = [subscription.source.clone(), retry(&subscription), dead(&subscription)];
    for _ in 0..2 {
        assert_eq!(places().await, topics.each_ref().map(|topic| full(topic)));
    }
    broker.declare(&subscription).await.unwrap();
    let existing = topics.clone();
    operate(move |operator| {
        existing.iter().try_for_each(|topic| operator.delete_subscription(topic, "tester"))
    })
    .await;
    let without = |topic: &str| format!("subscription tester of {}", full(topic));
    for _ in 0..2 {
        assert_eq!(places().await, topics.each_ref().map(|topic| without(topic)));
    }
    clean_up(&subscription).await;
}

#[tokio::test]
async fn opening_a_missing_topic_or_subscription_is_a_topology_error() {
    let broker = broker(config()).await;
    let topic = Topic::new("unsubscribed", None).await;
    let unsubscribed = Subscription::new("tester", &topic.0).unwrap().failures_at_broker();
    for (subscription, what) in
        [(&subscription("unopened"), "topic "), (&unsubscribed, "subscription tester")]
    {
        let error = broker.source(subscription).await.err().expect("opening a missing source should fail");
        let BrokerError::Topology { place, reason, .. } = &error else { panic!("{error:?}") };
        assert!(place.starts_with(what) && place.contains(&subscription.source), "{error}");
        assert!(reason.contains("does not exist"), "{error}");
        assert!(broker.dead_letters(subscription).await.is_err());
    }
    let subscribed = operate_on(&topic.0, |operator, name| operator.subscriptions(name)).await;
    assert_eq!(subscribed, ["keeper"], "opening should not create a subscription");
    topic.delete().await;
}

#[tokio::test]
async fn settings_that_lose_messages_are_reported() {
    let broker = broker(config()).await;
    let subscription = subscription("losing").with_prefetch(20).unwrap();
    broker.declare(&subscription).await.unwrap();
    let (source, retry, dead) = (&subscription.source, &retry(&subscription), &dead(&subscription));
    let eviction = json!({"limitSize": 1_000_000, "policy": "consumer_backlog_eviction"});
    let caught_up = json!({"inactiveTopicDeleteMode": "delete_when_subscriptions_caught_up",
                           "maxInactiveDurationSeconds": 1000, "deleteWhileInactive": true});
    let delayed = |active: bool, upper_bound: u32| json!({"tickTime": 1000, "active": active, "maxDeliveryDelayInMillis": upper_bound});
    let cases: [(&String, &str, Value, Severity, &str); 13] = [
        (source, "messageTTL", json!(3600), Severity::Refuse, "expire after 1 h"),
        (source, "backlogQuota", eviction.clone(), Severity::Refuse, "consumer_backlog_eviction"),
        (source, "inactiveTopicPolicies", caught_up.clone(), Severity::Refuse, "deleted with its"),
        (
            source,
            "retention",
            json!({"retentionTimeInMinutes": -1, "retentionSizeInMB": -1}),
            Severity::Warn,
            "records are pruned after 7 d",
        ),
        (source, "maxUnackedMessagesOnConsumer", json!(19), Severity::Warn, "prefetch is 20"),
        (source, "maxUnackedMessagesOnSubscription", json!(19), Severity::Warn, "all consumers together"),
        (retry, "messageTTL", json!(1800), Severity::Refuse, "some wait up to 33 min"),
        (retry, "backlogQuota", eviction.clone(), Severity::Refuse, "consumer_backlog_eviction"),
        (retry, "delayedDelivery", delayed(false, 0), Severity::Warn, "is disabled"),
        (retry, "delayedDelivery", delayed(true, 60_000), Severity::Refuse, "longer than 1 min"),
        (dead, "messageTTL", json!(86_400), Severity::Warn, "expire after 1 d"),
        (dead, "backlogQuota", eviction, Severity::Refuse, "consumer_backlog_eviction"),
        (dead, "inactiveTopicPolicies", caught_up, Severity::Refuse, "deleted with its"),
    ];
    for (topic, policy, value, severity, what) in cases {
        operate_on(topic, move |operator, name| operator.set_on_topic(name, policy, &value)).await;
        let finding = only_finding(&*broker, &subscription).await;
        assert_eq!(finding.severity, severity, "{finding}");
        assert!(finding.place.ends_with(topic.as_str()) && finding.what.contains(what), "{finding}");
        operate_on(topic, move |operator, name| operator.remove_from_topic(name, policy)).await;
        assert_eq!(broker.check(&subscription).await.unwrap(), [], "after {policy}");
    }
    clean_up(&subscription).await;
}

#[tokio::test]
async fn disabled_subscription_type_is_reported() {
    let (broker, subscription) = declared(config(), "types").await;
    let types = json!(["Failover"]);
    operate_on(&subscription.source, move |operator, name| {
        operator.set_on_topic(name, "subscriptionTypesEnabled", &types)
    })
    .await;
    let finding = only_finding(&*broker, &subscription).await;
    assert!(finding.severity == Severity::Refuse && finding.what.contains("not enabled"), "{finding}");
    clean_up(&subscription).await;
}

#[tokio::test]
async fn subscription_expiry_is_reported() {
    let namespace = format!("public/{}", unique("expiring"));
    let created = namespace.clone();
    operate(move |operator| {
        operator.create_namespace(&created)?;
        operator.set_on_namespace(&created, "subscriptionExpirationTime", &json!(60))
    })
    .await;
    let broker = broker(config()).await;
    let subscription =
        Subscription::new("tester", format!("{namespace}/orders")).unwrap().failures_at_broker();
    broker.declare(&subscription).await.unwrap();
    let findings = broker.check(&subscription).await.unwrap();
    let [source, retry, dead] = &findings[..] else { panic!("{findings:?}") };
    for (finding, severity) in [(source, Severity::Refuse), (retry, Severity::Warn)] {
        assert!(finding.severity == severity && finding.what.contains("after 1 h"), "{finding}");
    }
    assert!(dead.severity == Severity::Refuse && dead.what.contains("all dead letters"), "{dead}");
    assert_eq!(broker.replay_window(&subscription).await.unwrap(), None);
    operate(move |operator| operator.delete_namespace(&namespace)).await;
}

#[tokio::test]
async fn consumers_of_another_subscription_type_are_reported() {
    let (own, subscription) = declared(config(), "members").await;
    let client = client().await;
    let member = client.consumer().with_topic(&subscription.source).with_subscription("tester");
    let member = member.with_subscription_type(pulsar::SubType::Failover);
    let member: pulsar::Consumer<Vec<u8>, _> = member.build().await.unwrap();
    let finding = only_finding(&*own, &subscription).await;
    assert!(finding.severity == Severity::Refuse && finding.what.contains("Failover"), "{finding}");
    let same = broker(config().with_subscription_type(SubscriptionType::Failover)).await;
    assert_eq!(same.check(&subscription).await.unwrap(), []);
    drop(member);
    clean_up(&subscription).await;
}

#[tokio::test]
async fn bindings_and_invalid_names_are_configuration_errors() {
    let broker = broker(config()).await;
    let routed = subscription("routed").with_binding("exchange", "key");
    let named = Subscription::new("tester", "no such/name").unwrap().failures_at_broker();
    let non_persistent =
        Subscription::new("tester", "non-persistent://public/default/x").unwrap().failures_at_broker();
    for subscription in [routed, named, non_persistent] {
        assert!(matches!(broker.declare(&subscription).await, Err(BrokerError::Config(_))));
        assert!(matches!(broker.check(&subscription).await, Err(BrokerError::Config(_))));
        assert!(matches!(broker.source(&subscription).await, Err(BrokerError::Config(_))));
        assert!(matches!(broker.dead_letters(&subscription).await, Err(BrokerError::Config(_))));
    }
}

#[tokio::test]
async fn partitioned_retry_topic_is_refused() {
    let topic = crate::support::Topic::new("retry", None).await;
    topic.operate(|operator, name| operator.create_topic(&format!("{name}.other.retry"), Some(2))).await;
    let (broker, subscription) =
        (broker(topic.config()).await, Subscription::new("other", &topic.name).unwrap().failures_at_broker());
    broker.declare(&subscription).await.unwrap();
    let found = broker.check(&subscription).await.unwrap();
    assert!(
        matches!(&found[..], [only] if only.severity == Severity::Refuse && only.what.contains("partitioned")),
        "{found:?}"
    );
}
