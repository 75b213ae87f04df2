//! TLS and tokens, on a private node with its own CA.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Backlog, Broker, BrokerError, Concern, Destination, Message, PublishError, Settled, SourceState,
    Subscription,
};
use aftercommit_pulsar::{Config, connect};
use test_servers::services::pulsar::{Node, NodeOptions, Start};
use test_support::broker::{assert_denied, error_without};
use test_support::pulsar::server::{started, with_long_timeouts};
use tokio::task::spawn_blocking;

use crate::shared::{declared, refused, send, unique};
use crate::support::{ack, python, take, take_one};

async fn round_trip(config: Config) {
    let (broker, subscription) = declared(config, "secured").await;
    assert_eq!(broker.check(&subscription).await.unwrap(), []);
    let publisher = broker.publisher().await.unwrap();
    // Larger than one TLS record.
    let body = "encrypted ".repeat(50_000);
    send(&*publisher, Destination::new(&subscription.source), Message::new(body)).await.unwrap();
}

async fn connect_error(config: Config, secret: &str) -> BrokerError {
    error_without(connect(config).await, &[secret])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_and_authentication_accept_only_valid_credentials() {
    let start = || started(NodeOptions { tls: true, tokens: true, ..NodeOptions::default() });
    let node = spawn_blocking(start).await.unwrap().unwrap_or_else(|error| panic!("{error}"));
    let token = |subject: &str| node.token(subject).expect("tokens are enabled");
    let plain = format!("{}&accept_plaintext_credentials=true", node.url());
    let tls = node.tls_url().expect("TLS is enabled");
    let files = node.certificates().expect("TLS is enabled");
    let operator = token("operator");
    let insecure = || with_long_timeouts(Config::new(&plain).unwrap());
    let trusting = || with_long_timeouts(Config::new(&tls).unwrap()).with_authority(files.authority());

    round_trip(insecure().with_token(&operator)).await;
    round_trip(trusting().with_token(&operator)).await;
    let file = std::env::temp_dir().join(unique("token"));
    std::fs::write(&file, format!("{operator}\n")).unwrap();
    let by_url = format!("{tls}&cacertfile={}&tokenfile={}", files.authority().display(), file.display());
    round_trip(with_long_timeouts(Config::new(&by_url).unwrap())).await;
    std::fs::remove_file(&file).unwrap();

    assert_denied(&connect_error(insecure(), &operator).await);
    // An invalid signature.
    let (claims, signature) = operator.rsplit_once('.').unwrap();
    let first = if signature.starts_with('A') { 'B' } else { 'A' };
    let forged = format!("{claims}.{first}{}", &signature[1..]);
    assert_denied(&connect_error(insecure().with_token(&forged), &forged).await);
    assert_denied(&connect_error(trusting().with_token("hunter2"), "hunter2").await);
    let untrusted = connect_error(Config::new(&tls).unwrap().with_token(&operator), &operator).await;
    assert!(matches!(untrusted, BrokerError::Unreachable { .. }), "{untrusted:?}");
    let other_name = tls.replace("localhost", "127.0.0.2");
    let other_name =
        Config::new(&other_name).unwrap().with_authority(files.authority()).with_token(&operator);
    let other_name = connect_error(other_name, &operator).await;
    assert!(matches!(other_name, BrokerError::Unreachable { .. }), "a hostname mismatch should fail");

    check_publish_permission(&node, &plain).await;
    check_consumer_permissions(&node, &plain).await;
    check_read_only_consumer(&node, &plain).await;
    drop(spawn_blocking(move || drop(node)).await);
}

async fn as_subject(node: &Node, url: &str, subject: &str) -> Arc<dyn Broker> {
    connect(with_long_timeouts(Config::new(url).unwrap()).with_token(node.token(subject).unwrap()))
        .await
        .unwrap()
}

/// A role that may only consume cannot publish, and gets a clear error.
async fn check_publish_permission(node: &Node, url: &str) {
    let topic = unique("permitted");
    let (operator, name) = (node.operator(), topic.clone());
    spawn_blocking(move || {
        operator.create_topic(&name, None)?;
        operator.create_subscription(&name, "keeper", Start::Earliest)?;
        operator.grant("public/default", "reader", &["consume"])?;
        operator.grant("public/default", "writer", &["produce"])
    })
    .await
    .unwrap()
    .unwrap();
    let publisher = async |subject| as_subject(node, url, subject).await.publisher().await.unwrap();
    let (reader, writer, stranger) =
        (publisher("reader").await, publisher("writer").await, publisher("stranger").await);
    let to = || Destination::new(&topic);
    send(&*writer, to(), Message::new("x")).await.unwrap();
    for publisher in [reader, stranger] {
        let (later, reason) = refused(send(&*publisher, to(), Message::new("x")).await);
        assert!(later, "{reason}");
        let repeated = send(&*publisher, to(), Message::new("x")).await;
        assert!(matches!(repeated, Err(PublishError::Refused { .. })), "{repeated:?}");
    }
}

async fn assert_only_policies_are_hidden(broker: &dyn Broker, subscription: &Subscription) {
    let findings = broker.check(subscription).await.unwrap();
    assert!(matches!(&findings[..], [only] if only.what.contains("not all policies")), "{findings:?}");
}

/// A consumer needs exactly the permissions that docs/reference/pulsar.md lists.
async fn check_consumer_permissions(node: &Node, url: &str) {
    let subscription = Subscription::new("tester", unique("roles")).unwrap().failures_at_broker();
    let admin = as_subject(node, url, "operator").await;
    admin.declare(&subscription).await.unwrap();
    let (source, dead) = (Destination::new(&subscription.source), admin.dead_letter(&subscription));
    let retry = admin.again(&subscription, Message::default(), Duration::ZERO).unwrap().destination;
    let grants = [
        ("worker", &source, &["consume"][..]),
        ("worker", &retry, &["consume", "produce"]),
        ("worker", &dead, &["consume", "produce"]),
        ("reading", &source, &["consume"]),
        ("reading", &retry, &["consume"]),
        ("reading", &dead, &["consume"]),
        ("blind", &source, &["consume"]),
    ];
    for (subject, topic, actions) in grants {
        let (operator, topic) = (node.operator(), topic.name.clone());
        let granted = spawn_blocking(move || operator.grant_topic(&topic, subject, actions)).await.unwrap();
        granted.unwrap();
    }
    send(&*admin.publisher().await.unwrap(), source, Message::new("x")).await.unwrap();

    let worker = as_subject(node, url, "worker").await;
    assert_only_policies_are_hidden(&*worker, &subscription).await;
    let mut worker_source = worker.source(&subscription).await.unwrap();
    let publisher = worker.publisher().await.unwrap();
    for to in [&retry, &dead] {
        let delivery = take_one(&mut worker_source).await;
        send(&*publisher, to.clone(), Message::new("x")).await.unwrap();
        assert_eq!(ack(delivery).await.unwrap(), Settled::Confirmed);
    }
    // Both of these need the REST API.
    let nulls = "producer = client.create_producer(topic, batching_enabled=True, batching_max_publish_delay_ms=60_000)
for _ in range(2): producer.send_async(None, lambda *_: None)
producer.flush()";
    python(&node.url(), &node.token("operator").unwrap(), &subscription.source, nulls).await;
    assert!(take(&mut worker_source, 2).await.iter().all(|delivery| delivery.message.body.is_none()));
    let mut dead_letters = worker.dead_letters(&subscription).await.unwrap();
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Remaining);
    worker_source.close().await.unwrap();
    assert_denied(
        &worker
            .declare(&Subscription::new("other", unique("roles")).unwrap().failures_at_broker())
            .await
            .unwrap_err(),
    );

    let reading = as_subject(node, url, "reading").await;
    assert_only_policies_are_hidden(&*reading, &subscription).await;
    let publisher = reading.publisher().await.unwrap();
    for to in [retry, dead] {
        refused(send(&*publisher, to, Message::new("x")).await);
    }

    assert_denied(&as_subject(node, url, "blind").await.check(&subscription).await.unwrap_err());
}

/// With failures in the database, `consume` on the source is enough.
async fn check_read_only_consumer(node: &Node, url: &str) {
    for url in [url.to_owned(), format!("{url}&partitions=2")] {
        let subscription = Subscription::new("tester", unique("read-only")).unwrap().unordered();
        let admin = as_subject(node, &url, "operator").await;
        admin.declare(&subscription).await.unwrap();
        let (operator, topic) = (node.operator(), subscription.source.clone());
        spawn_blocking(move || operator.grant_topic(&topic, "minimal", &["consume"])).await.unwrap().unwrap();
        let to = Destination::new(&subscription.source);
        send(&*admin.publisher().await.unwrap(), to, Message::new("x")).await.unwrap();

        let broker = as_subject(node, &url, "minimal").await;
        broker.declare(&subscription).await.unwrap();
        let findings = broker.diagnose(&subscription).await.unwrap();
        assert!(findings.iter().all(|finding| finding.concern == Concern::Unchecked), "{findings:?}");
        assert!(findings.iter().any(|finding| finding.place.ends_with(".tester.retry")), "{findings:?}");
        assert_eq!(broker.lag(&subscription).await.unwrap(), Some(1));
        let state = broker.source_state(&subscription).await.unwrap();
        assert!(matches!(state, SourceState::Identified(_)), "{state:?}");
        // Only an administrator may read the retention.
        assert_eq!(broker.replay_window(&subscription).await.unwrap(), None);
        assert!(admin.replay_window(&subscription).await.unwrap().is_some());
        let mut source = broker.source(&subscription).await.unwrap();
        assert_eq!(ack(take_one(&mut source).await).await.unwrap(), Settled::Confirmed);
        assert_eq!(source.health().reason(), None);
        assert_eq!(broker.has_readers(&subscription).await.unwrap(), Some(true));
        source.close().await.unwrap();
        check_relay(node, &url, &*broker, &subscription).await;
    }
}

/// A role that may only produce can neither list the subscriptions nor read the retention.
async fn check_relay(node: &Node, url: &str, consumer: &dyn Broker, subscription: &Subscription) {
    let relay = as_subject(node, url, "relay").await;
    assert_eq!(relay.source_state(subscription).await.unwrap(), SourceState::Unknown);
    assert_eq!(relay.has_readers(subscription).await.unwrap(), None);
    let (operator, topic) = (node.operator(), subscription.source.clone());
    spawn_blocking(move || operator.grant_topic(&topic, "relay", &["produce"])).await.unwrap().unwrap();
    let publish = async || {
        send(&*relay.publisher().await.unwrap(), Destination::new(&subscription.source), Message::new("x"))
            .await
    };
    publish().await.unwrap();
    assert!(matches!(relay.source_state(subscription).await.unwrap(), SourceState::Identified(_)));
    let denied = relay.retire(subscription).await.unwrap_err();
    assert!(denied.to_string().contains("grant this role consume"), "{denied}");

    consumer.retire(subscription).await.unwrap();
    assert_eq!(relay.source_state(subscription).await.unwrap(), SourceState::Missing);
    let (later, reason) = refused(publish().await);
    assert!(later && reason.contains("assume_retention=true"), "{reason}");
}
