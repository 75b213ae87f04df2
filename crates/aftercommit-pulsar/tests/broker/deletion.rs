//! Deleted topics and subscriptions, which by default the broker creates for any client that uses them.

use std::collections::BTreeSet;
use std::time::Duration;

use aftercommit_core::{Broker as _, BrokerError, Destination, Message, Publisher, Signal};
use aftercommit_pulsar::{Config, Pulsar};
use test_servers::services::pulsar::{Operator, Start};
use test_support::broker::{refused, send};
use test_support::pulsar::server::{NODES, ProxiedRoute, route_config, with_long_timeouts};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    SUBSCRIPTION, TIMEOUT, Topic, ack, numbers, take, until, until_down, until_up, with_timeout,
};

type Deletion = fn(&Operator, &str) -> test_servers::Result<()>;

fn delete_subscription(operator: &Operator, topic: &str) -> test_servers::Result<()> {
    operator.delete_subscription(topic, SUBSCRIPTION)
}

/// A topic in its own namespace, because the other tests rely on the node not creating topics.
async fn topic_with_auto_creation() -> Topic {
    let server = NODES.shared().await.unwrap();
    let namespace = format!("public/{}", uuid::Uuid::new_v4().simple());
    let name = format!("{namespace}/orders");
    let create = move |operator: &Operator| {
        let allowed = serde_json::json!({"allowAutoTopicCreation": true, "topicType": "non-partitioned"});
        operator.create_namespace(&namespace)?;
        operator.set_on_namespace(&namespace, "autoTopicCreation", &allowed)
    };
    server.operate(create).await.unwrap();
    Topic::named(server, name, None).await
}

async fn exists(topic: &Topic) -> bool {
    let topics = topic.operate(|operator, name| operator.topics(name.rsplit_once('/').unwrap().0)).await;
    topics.iter().any(|name| name.ends_with(&topic.name))
}

#[tokio::test]
async fn opening_creates_no_missing_topic_or_subscription() {
    let topic = topic_with_auto_creation().await;
    let broker = Pulsar::connect(topic.config()).await.unwrap();
    let refused = async || {
        let error = broker.source(&topic.subscription(10)).await.err().expect("opening should fail");
        assert!(matches!(error, BrokerError::Topology { .. }), "{error:?}");
    };
    topic.operate(delete_subscription).await;
    refused().await;
    assert!(topic.operate(|operator, name| operator.subscriptions(name)).await.is_empty());
    topic.operate(Operator::delete_topic).await;
    refused().await;
    assert!(!exists(&topic).await);
}

/// Deletes under a running source. The source cannot reach the REST API meanwhile, because a deletion that ends between
/// its check and its subscription is undone (docs/reference/pulsar.md, Limits). The library can still reconnect.
async fn delete_in_use(topic: &Topic, route: &ProxiedRoute, health: &Signal, deletion: Deletion) {
    let rest_api = &route.proxies()[1];
    rest_api.refuse();
    rest_api.cut();
    topic.operate(deletion).await;
    until_down(health).await;
    rest_api.accept().unwrap();
    let is_reported = async || {
        let reason = health.reason().expect("the source resubscribed");
        reason.contains("does not exist")
    };
    until("health to report the deletion", TIMEOUT, is_reported).await;
}

#[tokio::test]
async fn deleted_topic_stays_deleted_and_is_read_once_recreated() {
    let topic = topic_with_auto_creation().await;
    let route = topic.server.route().unwrap();
    topic.publish(0..3).await;
    let mut source = topic.source_with(route_config(&route), 10).await;
    let mut in_flight = take(&mut source, 3).await;
    delete_in_use(&topic, &route, &source.health(), Operator::delete_topic).await;
    assert!(ack(in_flight.remove(0)).await.is_err());
    // Allow for several attempts.
    tokio::time::timeout(Duration::from_secs(4), source.recv(1)).await.expect_err("expected no delivery");
    assert!(!exists(&topic).await);
    topic.create(None).await;
    until_up(&source.health()).await;
    topic.publish(7..9).await;
    assert_eq!(numbers(&take(&mut source, 2).await), BTreeSet::from([7, 8]));
}

#[tokio::test]
async fn deleted_subscription_is_not_recreated() {
    let topic = Topic::new("unsubscribed", None).await;
    let route = topic.server.route().unwrap();
    topic.publish(0..3).await;
    let mut source = topic.source_with(route_config(&route), 10).await;
    let _in_flight = take(&mut source, 3).await;
    delete_in_use(&topic, &route, &source.health(), delete_subscription).await;
    tokio::time::timeout(Duration::from_secs(4), source.recv(1)).await.expect_err("expected no delivery");
    assert!(topic.operate(Operator::subscriptions).await.is_empty());
    topic.operate(|operator, name| operator.create_subscription(name, SUBSCRIPTION, Start::Earliest)).await;
    until_up(&source.health()).await;
    // It starts at the position that the operator chose.
    assert_eq!(numbers(&take(&mut source, 3).await), (0..3).collect());
}

/// Runs `operation`, and holds its first connection to the broker until `deletion` has finished.
async fn delete_while_connecting<T>(
    topic: &Topic,
    deletion: Deletion,
    operation: impl AsyncFnOnce(&Pulsar, &dyn Publisher) -> T,
) -> T {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("pulsar://{}?admin={}", listener.local_addr().unwrap(), topic.server.admin_url());
    let forward = async |mut deletion: Option<Deletion>| -> std::convert::Infallible {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            if let Some(deletion) = deletion.take() {
                topic.operate(deletion).await;
            }
            let mut broker = TcpStream::connect(("127.0.0.1", topic.server.port())).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut broker).await });
        }
    };
    let connect = async {
        let broker = Pulsar::connect(with_long_timeouts(Config::new(&url).unwrap())).await.unwrap();
        (broker.publisher().await.unwrap(), broker)
    };
    let (publisher, broker) = tokio::select! {
        connected = connect => connected,
        never = forward(None) => match never {},
    };
    tokio::select! {
        result = with_timeout(operation(&broker, &*publisher)) => result,
        never = forward(Some(deletion)) => match never {},
    }
}

#[tokio::test]
async fn source_does_not_recreate_what_is_deleted_while_it_connects() {
    for deletion in [Operator::delete_topic, delete_subscription] {
        let topic = topic_with_auto_creation().await;
        let open =
            async |broker: &Pulsar, _: &dyn Publisher| broker.source(&topic.subscription(10)).await.err();
        let error = delete_while_connecting(&topic, deletion, open).await;
        assert!(matches!(error, Some(BrokerError::Topology { .. })), "{error:?}");
        assert!(!exists(&topic).await || topic.operate(Operator::subscriptions).await.is_empty());
    }
}

#[tokio::test]
async fn publisher_does_not_recreate_a_topic_that_is_deleted_while_it_connects() {
    let topic = topic_with_auto_creation().await;
    let publish = async |_: &Pulsar, publisher: &dyn Publisher| {
        send(publisher, Destination::new(&topic.name), Message::new("0")).await
    };
    let (is_retryable, reason) =
        refused(delete_while_connecting(&topic, Operator::delete_topic, publish).await);
    assert!(is_retryable, "{reason}");
    assert!(!exists(&topic).await);
}
