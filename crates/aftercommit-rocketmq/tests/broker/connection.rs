//! Several endpoints and brokers, TLS, access keys and health.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Backlog, BrokerError, Destination, Message, Outgoing};
use aftercommit_rocketmq::Config;
use serde_json::json;
use test_servers::services::rocketmq::{ACCESS_KEY, NodeOptions, SECRET_KEY};
use test_support::broker::until_up;

use crate::support::{
    TIMEOUT, body, consume, declared, mqadmin, node, publish, send, shared_url, take_one, until,
};

const NOT_READY_WITHIN: Duration = Duration::from_secs(30);

async fn error_of(url: &str) -> BrokerError {
    aftercommit_rocketmq::connect(Config::new(url).unwrap()).await.err().expect("connecting should fail")
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "this test has no inbox")]
async fn consuming_and_publishing_continue_on_the_next_endpoint() {
    let node = node(NodeOptions { proxy_config: json!({"proxyMode": "cluster"}), ..NodeOptions::default() });
    let [first, second] = [(); 2].map(|()| Proxy::start(([127, 0, 0, 1], node.port()).into()).unwrap());
    let url = format!(
        "rocketmq://{},{}?nameserver=127.0.0.1:{}",
        first.addr(),
        second.addr(),
        node.name_server_port()
    );
    let (broker, subscription) = declared(&url).await;
    let (mut source, publisher) =
        (broker.source(&subscription).await.unwrap(), broker.publisher().await.unwrap());
    let outgoing = |text| Outgoing::new(Destination::new(&subscription.source), Message::new(text));
    publisher.publish(outgoing("before")).await.unwrap();
    let in_flight = take_one(&mut source).await;
    assert_eq!(second.counts().connections, 0);

    drop(first);
    in_flight.into_acker().ack().await.expect("a receipt handle is valid on every proxy");
    until("a confirmed publish", TIMEOUT, async || publisher.publish(outgoing("after")).await.is_ok()).await;
    assert_eq!(body(&*consume(&mut source).await), "after");
    assert!(source.health().is_up());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_of_a_topic_is_used_and_one_may_fail() {
    let first = node(NodeOptions { proxy_config: json!({"proxyMode": "cluster"}), ..NodeOptions::default() });
    let joins = Some(first.name_server_port());
    let second = node(NodeOptions { broker_config: "brokerName=broker-b", joins, ..NodeOptions::default() });
    let (broker, subscription) = declared(&first.url()).await;
    let (topic, dead) = (Destination::new(&subscription.source), broker.dead_letter(&subscription));
    let sources =
        [broker.source(&subscription).await.unwrap(), broker.dead_letters(&subscription).await.unwrap()];
    let [mut source, mut dead_letters] = sources;
    let sent: BTreeSet<_> = (0..16).map(|number| number.to_string()).collect();
    for (to, from) in [(&topic, &mut source), (&dead, &mut dead_letters)] {
        for text in &sent {
            publish(&*broker, to.clone(), Message::new(text.clone())).await.unwrap();
        }
        let name = to.name.replace('.', "--");
        assert!(
            [&first, &second].iter().all(|node| node.operator().depth(&name, "unused").unwrap().ready > 0)
        );
        let mut received = BTreeSet::new();
        while received.len() < sent.len() {
            assert!(received.insert(body(&*consume(from).await)));
        }
        assert_eq!(received, sent);
    }
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Drained);

    second.kill().unwrap();
    let is_sent = async || publish(&*broker, topic.clone(), Message::new("after")).await.is_ok();
    until("a confirmed publish", TIMEOUT, is_sent).await;
    assert_eq!(body(&*consume(&mut source).await), "after");
    until("ready without the second broker", TIMEOUT, async || source.health().is_up()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_and_access_keys_are_verified() {
    let node = node(NodeOptions { tls: true, access_keys: true, ..NodeOptions::default() });
    let (port, authority) = (node.port(), node.certificates().unwrap().authority());
    let url = |login: &str, host: &str| {
        let name_server = node.name_server_port();
        format!(
            "rocketmqs://{login}{host}:{port}?nameserver=127.0.0.1:{name_server}&cacertfile={}",
            authority.display()
        )
    };
    let login = format!("{ACCESS_KEY}:{SECRET_KEY}@");
    let (broker, subscription) = declared(&url(&login, "localhost")).await;
    send(&*broker, &subscription, Message::new("signed")).await;
    assert_eq!(body(&*consume(&mut broker.source(&subscription).await.unwrap()).await), "signed");

    let wrong_secret = format!("{ACCESS_KEY}:hunter2@");
    for (login, expected) in [
        (&*wrong_secret, "check signature failed"),
        ("nobody:hunter2@", "is not found"),
        ("", "username cannot be null"),
    ] {
        let error = error_of(&url(login, "localhost")).await;
        let text = format!("{error} {error:?}");
        assert!(matches!(error, BrokerError::Denied { .. }) && !error.is_retryable(), "{text}");
        assert!(text.contains(expected) && !text.contains("hunter2"), "{text}");
    }
    let untrusted = format!("rocketmqs://{login}localhost:{port}");
    for (url, expected) in [(url(&login, "127.0.0.1"), "not valid for name"), (untrusted, "UnknownIssuer")] {
        let text = error_of(&url).await.to_string();
        assert!(text.contains(expected) && !text.contains(SECRET_KEY), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_group_sets_health_down_with_the_broker_reason() {
    let (broker, subscription) = declared(&shared_url("")).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let health = source.health();
    let enable = |on| {
        mqadmin(&format!("updateSubGroup -c DefaultCluster -g {}--billing -s {on}", subscription.source))
    };
    let operating = async {
        enable(false);
        until("not ready", NOT_READY_WITHIN, async || !health.is_up()).await;
        assert!(
            health.reason().unwrap().contains("subscription group no permission"),
            "{:?}",
            health.reason()
        );
        send(&*broker, &subscription, Message::new("waited")).await;
        enable(true);
    };
    assert_eq!(body(&tokio::join!(consume(&mut source), operating).0), "waited");
    until_up(&health).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_server_is_detected_without_a_closed_connection() {
    let node = node(NodeOptions::default());
    let (broker, subscription) = declared(&node.url()).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let health = source.health();
    node.freeze().unwrap();
    until("not ready", NOT_READY_WITHIN, async || !health.is_up()).await;
    node.thaw().unwrap();
    until_up(&health).await;
    send(&*broker, &subscription, Message::new("thawed")).await;
    assert_eq!(body(&*consume(&mut source).await), "thawed");
}
