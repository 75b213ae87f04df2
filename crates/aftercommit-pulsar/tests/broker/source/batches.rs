//! Batches from Apache's client, and the data that the client library drops when it splits them.

use std::time::Duration;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{Broker as _, Delivery, FailureClass, HeaderValue, Message};
use aftercommit_pulsar::{Pulsar, SubscriptionType};
use test_support::logs;
use test_support::pulsar::server::route_config;

use crate::support::{Topic, ack_all, take, until_down, with_timeout};

/// Two compressed batches with a schema, ordering keys and event times; every second message has a key.
const NULLS: &str = r#"
class Raw(pulsar.schema.StringSchema):
    def encode(self, value): return value
producer = client.create_producer(topic, schema=Raw(), compression_type=pulsar.CompressionType.LZ4,
    batching_enabled=True, batching_max_messages=3, batching_max_publish_delay_ms=60_000)
for n, body in enumerate([None, b"", b"full", b"", b"full", None]):
    producer.send_async(body, lambda *_: None, properties={"messageId": str(n)}, event_timestamp=1000 + n,
        partition_key=f"k{n}" if n % 2 else None, ordering_key=f"o{n}" if n == 5 else None)
producer.flush()"#;

const ACKNOWLEDGE_60_OF_100: &str = r#"
producer = client.create_producer(topic, batching_enabled=True, batching_max_messages=100,
    batching_max_publish_delay_ms=60_000)
for n in range(100): producer.send_async(str(n).encode(), lambda *_: None)
producer.flush()
consumer = client.subscribe(topic, "tester", consumer_type=pulsar.ConsumerType.Shared, batch_index_ack_enabled=True)
for _ in range(60): consumer.acknowledge(consumer.receive(60_000))
consumer.close()"#;

/// What a handler can see, without diagnostics and origin, in the order of the ids.
fn visible_fields(deliveries: &[Delivery]) -> Vec<String> {
    let describe = |message: &Message| {
        let Message { id, key, body, occurred_at, .. } = message;
        let own = |(name, _): &(&str, &HeaderValue)| !name.starts_with("aftercommit-");
        let mut fields: Vec<_> = message.headers.iter().filter(own).chain(message.native.iter()).collect();
        fields.sort_by_key(|(name, _)| *name);
        format!("{id:?} {key:?} {body:?} {occurred_at:?} {fields:?}")
    };
    let mut all: Vec<_> = deliveries.iter().map(|delivery| describe(&delivery.message)).collect();
    all.sort();
    all
}

#[tokio::test]
async fn null_values_and_metadata_survive_a_batch_a_retry_and_a_replay() {
    let topic = Topic::new("nulls", None).await;
    let config = topic.config().with_subscription_type(SubscriptionType::Failover);
    let (broker, subscription) = (Pulsar::connect(config).await.unwrap(), topic.subscription(20));
    broker.declare(&subscription).await.unwrap();
    topic.python(NULLS).await;
    assert_eq!(topic.entries().await, 2);
    let mut source = broker.source(&subscription).await.unwrap();
    let first = take(&mut source, 6).await;
    let bodies: Vec<_> = first.iter().map(|delivery| delivery.message.body.as_deref()).collect();
    let (empty, full) = (Some(&b""[..]), Some(&b"full"[..]));
    assert_eq!(bodies, [None, empty, full, empty, full, None]);
    let keyed: Vec<_> = first.iter().map(|delivery| delivery.message.key.is_some()).collect();
    assert_eq!(keyed, [false, true, false, true, false, true]);
    for name in ["schema_version", "ordering_key", "publish_time"] {
        assert!(first[5].message.native.get(name).is_some(), "{name}");
    }

    let publisher = broker.publisher().await.unwrap();
    let diagnostics = Diagnostics::new(subscription.consumer.clone(), FailureClass::Poison, "failed");
    let publish_retries = async |deliveries: &[Delivery]| {
        for delivery in deliveries {
            let copy = broker.again(&subscription, diagnostics.mark(&delivery.message), Duration::ZERO);
            with_timeout(publisher.publish(copy.unwrap())).await.unwrap();
        }
    };
    publish_retries(&first).await;
    let retried = take(&mut source, 6).await;
    assert_eq!(visible_fields(&retried), visible_fields(&first));
    for delivery in &retried {
        let dead_letter = diagnostics.dead_letter(&delivery.message, broker.dead_letter(&subscription));
        with_timeout(publisher.publish(dead_letter)).await.unwrap();
    }
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    publish_retries(&take(&mut dead_letters, 6).await).await;
    assert_eq!(visible_fields(&take(&mut source, 6).await), visible_fields(&first));
}

#[tokio::test]
async fn null_value_waits_while_the_rest_api_is_unavailable() {
    let topic = Topic::new("nulls-wait", None).await;
    let route = topic.server.route().unwrap();
    let mut source = topic.source_with(route_config(&route), 20).await;
    route.proxies()[1].refuse();
    topic.python(NULLS).await;
    until_down(&source.health()).await;
    route.proxies()[1].accept().unwrap();
    let all = take(&mut source, 6).await;
    assert_eq!(all.iter().filter(|delivery| delivery.message.body.is_none()).count(), 2);
}

/// The client library does not expose which batch members are acknowledged. Once it does, expect 40 deliveries.
#[tokio::test]
async fn partly_acknowledged_batch_is_delivered_whole_with_a_warning() {
    logs::capture();
    let topic = Topic::new("partly", None).await;
    topic.python(ACKNOWLEDGE_60_OF_100).await;
    let mut source = topic.source(200).await;
    ack_all(take(&mut source, 100).await).await;
    topic.until_entries(0).await;
    logs::wait_for(&[&topic.name, "at_least=60"]).await;
}
