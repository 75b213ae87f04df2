//! Retiring a subscription and finding its readers.

use aftercommit_core::{Broker, BrokerError, Message, Source, Subscription};
use serde_json::json;
use test_servers::services::rocketmq::NodeOptions;

use crate::support::{TIMEOUT, connect, consume, node, send, shared_url, subscription, until};

async fn with_one_message(broker: &dyn Broker) -> Subscription {
    let subscription = subscription().failures_in_database();
    broker.declare(&subscription).await.unwrap();
    send(broker, &subscription, Message::new("first")).await;
    subscription
}

/// Waits for a message meanwhile, as a consumer does, because a source polls only then.
async fn until_read(broker: &dyn Broker, subscription: &Subscription, source: &mut Box<dyn Source>) {
    let is_read = async || broker.has_readers(subscription).await.unwrap() == Some(true);
    tokio::select! {
        batch = source.recv(1) => panic!("unexpected delivery: {batch:?}"),
        _ = until("a reader", TIMEOUT, is_read) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_of_one_group_have_their_own_readers_and_positions() {
    let broker = connect(&shared_url(&format!("group=shared-{}", uuid::Uuid::new_v4().simple()))).await;
    let orders = with_one_message(&*broker).await;
    let refunds = with_one_message(&*broker).await;
    for (read, unread) in [(&orders, &refunds), (&refunds, &orders)] {
        let mut source = broker.source(read).await.unwrap();
        consume(&mut source).await;
        until_read(&*broker, read, &mut source).await;
        assert_eq!(broker.has_readers(unread).await.unwrap(), Some(false));
        source.close().await.unwrap();
    }

    broker.retire(&refunds).await.unwrap();
    assert_eq!(broker.lag(&refunds).await.unwrap(), Some(1));
    assert_eq!(broker.lag(&orders).await.unwrap(), Some(0));
    broker.retire(&orders).await.unwrap();
    assert_eq!(broker.lag(&orders).await.unwrap(), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_has_readers_only_while_it_is_read_in_both_proxy_modes() {
    let node = node(NodeOptions { proxy_config: json!({"proxyMode": "cluster"}), ..NodeOptions::default() });
    for url in [shared_url(""), node.url()] {
        let broker = connect(&url).await;
        assert_eq!(broker.has_readers(&subscription()).await.unwrap(), Some(false));
        let subscription = with_one_message(&*broker).await;
        assert_eq!(broker.has_readers(&subscription).await.unwrap(), Some(false));
        let mut source = broker.source(&subscription).await.unwrap();
        consume(&mut source).await;
        until_read(&*broker, &subscription, &mut source).await;
        source.close().await.unwrap();
        assert_eq!(broker.has_readers(&subscription).await.unwrap(), Some(false));
    }
}

/// The broker lists it for two minutes, in which its process is usually restarted.
#[tokio::test(flavor = "multi_thread")]
async fn killed_member_is_not_reported_as_a_reader() {
    let broker = connect(&shared_url("")).await;
    let subscription = with_one_message(&*broker).await;
    let mut source = broker.source(&subscription).await.unwrap();
    consume(&mut source).await;
    until_read(&*broker, &subscription, &mut source).await;
    drop(source);
    until("an unknown result", TIMEOUT, async || broker.has_readers(&subscription).await.unwrap().is_none())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retiring_needs_the_name_server() {
    let broker = connect(shared_url("").split('?').next().unwrap()).await;
    assert_eq!(broker.has_readers(&subscription()).await.unwrap(), None);
    let error = broker.retire(&subscription()).await.unwrap_err();
    assert!(matches!(error, BrokerError::Config(_)) && error.to_string().contains("nameserver"), "{error}");
}
