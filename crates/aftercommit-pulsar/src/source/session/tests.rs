//! Tests against the shared Pulsar server.

use std::time::Instant;

use test_servers::services::pulsar::{Operator, Start};
use tokio::task::spawn_blocking;

use super::*;
use crate::topic::Topic;

const TIMEOUT: Duration = Duration::from_secs(60);
const SUBSCRIPTION: &str = "tester";

/// Runs a blocking administrative operation.
async fn operate<T: Send + 'static>(
    operation: impl FnOnce(&Operator) -> test_servers::Result<T> + Send + 'static,
) -> T {
    let operator = test_servers::services::pulsar::operator().expect("AFTERCOMMIT_PORT_BASE");
    let hint = "The tests need Pulsar: start it with `cargo xtask services up pulsar`";
    spawn_blocking(move || operation(&operator))
        .await
        .unwrap()
        .unwrap_or_else(|error| panic!("{error}\n{hint}"))
}

/// As on a busy machine, enough messages arrive before the first request to block the library.
#[tokio::test]
async fn session_opens_when_the_library_buffer_is_already_full() {
    let name = format!("test.opening.{}", uuid::Uuid::new_v4().simple());
    let topic = name.clone();
    operate(move |operator| {
        operator.create_topic(&topic, None)?;
        operator.create_subscription(&topic, SUBSCRIPTION, Start::Earliest)
    })
    .await;
    let mut config = Config::new(&test_servers::services::pulsar::url().unwrap()).unwrap();
    (config.connect_timeout, config.request_timeout) = (TIMEOUT, TIMEOUT);
    let config = Arc::new(config);
    let client = client::open(&config, ReconnectGuard::default(), client::NEVER).await.unwrap();
    let mut producer = client.producer().with_topic(&name).build().await.unwrap();
    for number in 0..20 {
        producer.send_non_blocking(number.to_string()).await.unwrap().await.unwrap();
    }
    let spec = SubscriptionSpec {
        is_optional: false,
        topic: Topic::parse(&name, &config).unwrap(),
        config,
        source: name.as_str().into(),
        subscription: SUBSCRIPTION.to_owned(),
        kind: SubscriptionType::Shared,
        consumer: "opening".to_owned(),
        permits: 2,
        partitions: 1,
    };
    let guard = ReconnectGuard::default();
    let client = client::open(&spec.config, guard.clone(), client::NEVER).await.unwrap();
    let consumer = subscribe(&spec, &client).await.unwrap();
    guard.arm();
    until_written(&name, 4).await;
    // During this round trip the library's tasks read what was written. The fourth message blocks the consumer's task.
    client.lookup_topic(spec.topic.to_string()).await.unwrap();
    let buffer = DeliveryBuffer::new(2, Duration::from_secs(1), None);
    let session = Session::from_consumer(&spec, consumer, &buffer, Watermark::default()).await.unwrap();
    assert!(session.arrived >= 4, "{} messages arrived", session.arrived);
    operate(move |operator| operator.delete_topic(&name)).await;
}

/// Waits until the broker has written `count` messages to the socket. It counts them as unacknowledged before that.
async fn until_written(topic: &str, count: u64) {
    let began = Instant::now();
    loop {
        let name = topic.to_owned();
        let stats = operate(move |operator| operator.stats(&name)).await;
        let written = stats["subscriptions"][SUBSCRIPTION]["msgOutCounter"].as_u64().unwrap();
        if written >= count {
            return;
        }
        assert!(began.elapsed() < TIMEOUT, "the broker wrote {written} messages");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
