use std::time::Duration;

use aftercommit_core::{Destination, Message, PublishError, Publisher};
use aftercommit_kafka::Compression;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use tokio::time::timeout;

use crate::support::{
    TIMEOUT, Topic, broker, clean_up, config, count, operate_on, refused, send, subscription, take, unique,
};

async fn publisher() -> Box<dyn Publisher> {
    broker(config()).await.publisher().await.unwrap()
}

/// Incompressible bytes.
fn incompressible(bytes: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[7]
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

#[tokio::test]
async fn receipt_contains_the_partition_and_offset() {
    let topic = Topic::new("receipt", 1, &[]).await;
    let publisher = publisher().await;
    for offset in 0..3 {
        let receipt = send(&*publisher, topic.to(), Message::new("x")).await.unwrap();
        assert_eq!((receipt.destination, receipt.position), (topic.to(), Some(format!("0/{offset}"))));
    }
    topic.delete().await;
}

#[tokio::test]
async fn publishes_keep_their_order_while_the_client_queue_is_full() {
    let topic = Topic::new("full", 1, &[]).await;
    let small_queue = config().with_property("queue.buffering.max.messages", "2").unwrap();
    let publisher = broker(small_queue).await.publisher().await.unwrap();
    // Each confirmation frees a queue slot and starts a new publish, while earlier ones are still waiting for a slot.
    let publishes = stream::iter(0..60).map(|_| send(&*publisher, topic.to(), Message::new("x")));
    let positions: Vec<_> =
        publishes.buffered(20).map(|receipt| receipt.unwrap().position.unwrap()).collect().await;
    assert_eq!(positions, Vec::from_iter((0..60).map(|offset| format!("0/{offset}"))));
    topic.delete().await;
}

#[tokio::test]
async fn keys_select_the_same_partition_as_in_java_clients() {
    // From the tests of Kafka's own Java client.
    const MURMUR2: [(&str, i32); 6] = [
        ("21", -973_932_308),
        ("foobar", -790_332_482),
        ("a-little-bit-long-string", -985_981_536),
        ("a-little-bit-longer-string", -1_486_304_829),
        ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
        ("abc", 479_470_107),
    ];
    let topic = Topic::new("murmur", 7, &[]).await;
    let publisher = publisher().await;
    for (key, hash) in MURMUR2 {
        let receipt = send(&*publisher, topic.to(), Message::new("x").with_key(key)).await.unwrap();
        let partition = (hash & 0x7fff_ffff) % 7;
        let position = receipt.position.unwrap();
        assert!(position.starts_with(&format!("{partition}/")), "{key}: {position}, not {partition}");
    }
    topic.delete().await;
}

#[tokio::test]
async fn routing_key_selects_the_partition() {
    let topic = Topic::new("routed", 3, &[]).await;
    let publisher = publisher().await;
    let to = |key: &str| topic.to().with_routing_key(key);
    let receipt = send(&*publisher, to("2"), Message::new("x").with_key("k")).await.unwrap();
    assert_eq!(receipt.position.as_deref(), Some("2/0"));
    let (later, reason) = refused(send(&*publisher, to("3"), Message::new("x")).await);
    assert!(later && reason.contains("partition"), "{reason}");
    let (later, reason) = refused(send(&*publisher, to("order.created"), Message::new("x")).await);
    assert!(!later && reason.contains("order.created"), "{reason}");
    // Partitions that are added are found without waiting for the next refresh.
    operate_on(&topic.0, |operator, name| operator.add_partitions(name, 4)).await;
    let receipt = send(&*publisher, to("3"), Message::new("x")).await.unwrap();
    assert_eq!(receipt.position.as_deref(), Some("3/0"));
    topic.delete().await;
}

#[tokio::test]
async fn missing_topic_is_a_retryable_refusal_until_it_is_created() {
    let name = unique("missing");
    let publisher = publisher().await;
    for _ in 0..2 {
        let (later, reason) = refused(send(&*publisher, Destination::new(&name), Message::new("x")).await);
        assert!(later && reason.contains("does not exist"), "{reason}");
    }
    operate_on(&name, |operator, name| operator.create_topic(name, 1, &[])).await;
    let receipt = send(&*publisher, Destination::new(&name), Message::new("x")).await.unwrap();
    assert_eq!(receipt.position.as_deref(), Some("0/0"));
    Topic(name).delete().await;
}

#[tokio::test]
async fn publishing_resumes_on_a_recreated_topic() {
    let topic = Topic::new("again", 1, &[]).await;
    // A publish in flight when the topic is deleted may take that long.
    let config = config().with_publish_deadline(Duration::from_secs(10)).unwrap();
    let publisher = broker(config).await.publisher().await.unwrap();
    let until_stored = async || {
        while let Err(error) = send(&*publisher, topic.to(), Message::new("x")).await {
            assert!(error.is_retryable(), "{error:?}");
        }
    };
    for _ in 0..3 {
        timeout(TIMEOUT, until_stored()).await.expect("publishing should succeed");
    }
    operate_on(&topic.0, |operator, name| operator.delete_topic(name)).await;
    let result = send(&*publisher, topic.to(), Message::new("gone")).await;
    let not_stored =
        matches!(result, Err(PublishError::Refused { later: true, .. } | PublishError::Unknown { .. }));
    assert!(not_stored, "{result:?}");
    operate_on(&topic.0, |operator, name| operator.create_topic(name, 1, &[])).await;
    timeout(TIMEOUT, until_stored()).await.expect("the publisher should recover");
    assert!(count(&topic.0).await >= 1);
    topic.delete().await;
}

#[tokio::test]
async fn message_over_the_topic_limit_is_too_large_and_others_are_stored() {
    let topic = Topic::new("limit", 1, &[("max.message.bytes", "2000")]).await;
    let publisher = publisher().await;
    let large = incompressible(5000);
    let bodies = (0..100).map(|number| if number % 10 == 3 { large.clone() } else { vec![7; 900] });
    let results = join_all(bodies.map(|body| send(&*publisher, topic.to(), Message::new(body)))).await;
    for (number, result) in results.into_iter().enumerate() {
        match result {
            Ok(_) if number % 10 != 3 => {}
            Err(PublishError::TooLarge { .. }) if number % 10 == 3 => {}
            result => panic!("{number}: {result:?}"),
        }
    }
    assert_eq!(count(&topic.0).await, 90, "every other message should be stored once");
    topic.delete().await;
}

#[tokio::test]
async fn message_that_fits_only_when_compressed_is_stored() {
    let topic = Topic::new("squeezed", 1, &[("max.message.bytes", "2000")]).await;
    let publisher = publisher().await;
    send(&*publisher, topic.to(), Message::new(vec![7; 100_000])).await.unwrap();
    topic.delete().await;
}

#[tokio::test]
async fn message_over_the_client_limit_is_too_large() {
    let topic = Topic::new("large", 1, &[]).await;
    let broker = broker(config().with_max_message_size(1000).unwrap()).await;
    let publisher = broker.publisher().await.unwrap();
    let key_and_body = |bytes: usize| Message::new(vec![0; bytes - 3]).with_key("key");
    send(&*publisher, topic.to(), key_and_body(1000)).await.unwrap();
    let result = send(&*publisher, topic.to(), key_and_body(1001)).await;
    let Err(PublishError::TooLarge { reason, .. }) = result else { panic!("{result:?}") };
    assert!(reason.contains("1001") && reason.contains("1000"), "{reason}");
    topic.delete().await;
}

/// Publishes `body` to the source topic as another client would, then as a retry and a dead letter with default settings.
async fn assert_copied(limit: &'static str, compression: Compression, body: Vec<u8>) {
    let subscription = subscription("large-copy");
    operate_on(&subscription.source, move |operator, name| {
        operator.create_topic(name, 1, &[("max.message.bytes", limit)])
    })
    .await;
    let (other, message) = (config().with_max_message_size(64 << 20).unwrap(), Message::new(body));
    let other = broker(other.with_compression(compression)).await.publisher().await.unwrap();
    send(&*other, Destination::new(&subscription.source), message.clone()).await.unwrap();

    let broker = broker(config()).await;
    broker.declare(&subscription).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    let retry = broker.again(&subscription, message.clone(), Duration::from_secs(30)).unwrap();
    for to in [retry.destination, broker.dead_letter(&subscription)] {
        send(&*publisher, to, message.clone()).await.unwrap();
    }
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    assert!(take(&mut dead_letters, 1).await[0].message.body == message.body);
    dead_letters.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test]
async fn record_above_the_default_size_can_be_retried_and_dead_lettered() {
    assert_copied("8000000", Compression::None, incompressible(7_999_000)).await;
}

#[tokio::test]
async fn record_that_fits_only_with_zstd_can_be_retried_and_dead_lettered() {
    // The repetitions are further apart than gzip's window.
    assert_copied("1000000", Compression::Zstd, incompressible(100_000).repeat(50)).await;
}

#[tokio::test]
async fn message_near_the_broker_limit_is_either_stored_or_too_large() {
    let topic = Topic::new("edge", 1, &[]).await;
    let publisher = publisher().await;
    for margin in [0_usize, 20, 60, 70, 80, 90, 200] {
        let before = count(&topic.0).await;
        match send(&*publisher, topic.to(), Message::new(incompressible(1_048_588 - margin))).await {
            Ok(_) => assert_eq!(count(&topic.0).await, before + 1),
            Err(PublishError::TooLarge { .. }) if margin < 200 => assert_eq!(count(&topic.0).await, before),
            result => panic!("{margin} bytes under the limit: {result:?}"),
        }
    }
    topic.delete().await;
}

#[tokio::test]
async fn compacted_topic_refuses_only_the_keyless_messages() {
    let topic = Topic::new("compacted", 1, &[("cleanup.policy", "compact")]).await;
    let publisher = publisher().await;
    let message = |number: u32| {
        let mut message = Message::new("x");
        if number % 10 != 3 {
            message.key = Some(format!("k{number}").into());
        }
        message.body = number.is_multiple_of(2).then(|| "x".into());
        message
    };
    let results = join_all((0..50).map(|number| send(&*publisher, topic.to(), message(number)))).await;
    for (number, result) in results.into_iter().enumerate() {
        if number % 10 == 3 {
            let (later, reason) = refused(result);
            assert!(!later && reason.contains("needs a key"), "{reason}");
        } else {
            result.unwrap();
        }
    }
    assert_eq!(count(&topic.0).await, 45);
    topic.delete().await;
}

#[tokio::test]
async fn concurrent_publishes_get_distinct_receipts() {
    let topic = Topic::new("many", 3, &[]).await;
    let publisher = publisher().await;
    let sent = join_all((0..2000).map(|number| {
        let message = Message::new(number.to_string()).with_key(format!("k{}", number % 17));
        send(&*publisher, topic.to(), message)
    }));
    let mut positions: Vec<_> = sent.await.into_iter().map(|sent| sent.unwrap().position.unwrap()).collect();
    positions.sort();
    positions.dedup();
    assert_eq!(positions.len(), 2000, "positions should be unique");
    assert_eq!(count(&topic.0).await, 2000);
    topic.delete().await;
}

#[tokio::test]
async fn every_compression_codec_round_trips() {
    let topic = Topic::new("compressed", 1, &[]).await;
    let all =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    for compression in all {
        let broker = broker(config().with_compression(compression)).await;
        let publisher = broker.publisher().await.unwrap();
        send(&*publisher, topic.to(), Message::new("compressible ".repeat(1000))).await.unwrap();
    }
    for record in crate::support::records(&topic.0, 0, all.len()).await {
        use rdkafka::Message as _;
        assert_eq!(record.payload(), Some("compressible ".repeat(1000).as_bytes()));
    }
    topic.delete().await;
}
