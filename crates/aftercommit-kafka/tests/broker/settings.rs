//! Each setting takes effect, or is named in the error that it causes.

use std::time::Duration;

use aftercommit_core::{BrokerError, Severity, Subscription};
use aftercommit_kafka::{Assignor, connect};

use crate::logs;
use crate::support::{
    Topic, body, broker, clean_up, config, declared, publish_to, take, until_down_with, until_up,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn properties_that_prevent_publishing_are_refused_when_connecting() {
    for (name, value) in [
        ("retries", "0"),
        ("max.in.flight", "10"),
        ("linger.ms", "900000"),
        ("queue.buffering.backpressure.threshold", "2"),
    ] {
        let error = connect(config().with_property(name, value).unwrap()).await.err().expect(name);
        assert!(matches!(error, BrokerError::Config(_)) && error.to_string().contains(name), "{error}");
    }
    broker(config().with_property("retries", "1").unwrap().with_property("max.in.flight", "5").unwrap())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_may_wait_longer_than_the_request_timeout() {
    let (plain, subscription) = declared(config().with_partitions(4).unwrap(), "wait").await;
    for partition in 0..4 {
        publish_to(&*plain, &subscription.source, partition, &["small"]).await;
    }
    let config = config().with_request_timeout(Duration::from_secs(3)).unwrap();
    let config = config.with_property("fetch.wait.max.ms", "5000").unwrap();
    let waiting = broker(config.with_property("fetch.min.bytes", "10000").unwrap()).await;
    let mut source = waiting.source(&subscription).await.unwrap();
    assert_eq!(take(&mut source, 4).await.iter().map(body).collect::<Vec<_>>(), ["small"; 4]);
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicting_assignor_is_reported_until_its_members_have_left() {
    logs::capture();
    let (old, subscription) = declared(config().with_assignor(Assignor::Range), "assignor").await;
    let first = old.source(&subscription).await.unwrap();
    until_up(&first.health()).await;

    let second = broker(config()).await.source(&subscription).await.unwrap();
    until_down_with(&second.health(), "assignor cooperative-sticky").await;
    logs::wait_for(&[&subscription.source, "Inconsistent group protocol"]).await;

    first.close().await.unwrap();
    until_up(&second.health()).await;
    second.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_timeout_that_the_broker_rejects_is_reported() {
    let config = config().with_max_poll_interval(Duration::from_secs(7200)).unwrap();
    let (broker, subscription) =
        declared(config.with_session_timeout(Duration::from_secs(3600)).unwrap(), "session").await;
    let source = broker.source(&subscription).await.unwrap();
    until_down_with(&source.health(), "group.max.session.timeout.ms").await;
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_shorter_than_a_restart_is_refused_unless_accepted() {
    let topic = Topic::new("short", 1, &[("retention.ms", "5000")]).await;
    let subscription = Subscription::new("tester", &topic.0).unwrap().failures_at_broker();
    for accept in [false, true] {
        let broker = broker(config().with_accept_short_retention(accept)).await;
        broker.declare(&subscription).await.unwrap();
        let findings = broker.check(&subscription).await.unwrap();
        let refusal = findings.iter().find(|finding| finding.severity == Severity::Refuse);
        let names_override =
            refusal.map(|finding| finding.fix().contains("allow_unsafe_setting(\"retention.ms\")"));
        assert_eq!(names_override, (!accept).then_some(true), "{findings:?}");
    }
    clean_up(&subscription).await;
}
