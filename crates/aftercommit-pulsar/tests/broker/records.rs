//! Published messages as other clients see them.

use aftercommit_core::{HeaderValue, Message};
use aftercommit_pulsar::Compression;
use futures_util::StreamExt as _;
use pulsar::consumer::InitialPosition;
use pulsar::proto::MessageMetadata;
use pulsar::{Consumer, ConsumerOptions};
use time::OffsetDateTime;

use crate::shared::{Topic, broker, client, config, send};
use crate::support::TIMEOUT;

/// The messages of a topic from its beginning, as the client library has them.
async fn read(topic: &Topic, count: usize) -> Vec<(MessageMetadata, Vec<u8>)> {
    let client = client().await;
    let options =
        ConsumerOptions { initial_position: InitialPosition::Earliest, ..ConsumerOptions::default() };
    let consumer = client.consumer().with_topic(&topic.0).with_subscription("reader").with_options(options);
    let mut consumer: Consumer<Vec<u8>, _> = consumer.build().await.unwrap();
    let mut all = Vec::new();
    while all.len() < count {
        let next = tokio::time::timeout(TIMEOUT, consumer.next()).await.expect("too few messages");
        let message = next.unwrap().unwrap();
        all.push((message.payload.metadata, message.payload.data));
    }
    all
}

#[tokio::test]
async fn message_fields_use_the_documented_metadata() {
    let topic = Topic::new("fields", None).await;
    let publisher = broker(config()).await.publisher().await.unwrap();
    let mut message = Message::new("body").with_id("evt-1").with_type("order.created").with_key("order-1");
    message.occurred_at = Some(OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap());
    message.headers.append("count", 7_i64);
    message.native.append("content_type", HeaderValue::text("application/json"));
    send(&*publisher, topic.to(), message).await.unwrap();
    let mut tombstone = Message::default();
    tombstone.key = Some((&b"\x00\xff"[..]).into());
    send(&*publisher, topic.to(), tombstone).await.unwrap();

    let [(first, body), (second, empty)] = &read(&topic, 2).await[..] else { panic!("expected two") };
    let mut properties: Vec<_> =
        first.properties.iter().map(|pair| (pair.key.as_str(), pair.value.as_str())).collect();
    properties.sort_unstable();
    let expected = [
        ("content-type", "application/json"),
        ("count", "7"),
        ("eventType", "order.created"),
        ("messageId", "evt-1"),
    ];
    assert_eq!(properties, expected);
    assert_eq!((first.partition_key.as_deref(), first.partition_key_b64_encoded()), (Some("order-1"), false));
    assert_eq!((first.event_time, body.as_slice()), (Some(1_700_000_000_000), &b"body"[..]));
    assert_eq!((second.partition_key.as_deref(), second.partition_key_b64_encoded()), (Some("AP8="), true));
    assert!(empty.is_empty());
    assert!(first.num_messages_in_batch.is_none(), "messages should not be batched");
    topic.delete().await;
}

#[tokio::test]
async fn every_compression_codec_is_readable_by_other_clients() {
    let topic = Topic::new("compressed", None).await;
    let methods = [Compression::None, Compression::Lz4, Compression::Zlib, Compression::Zstd];
    for method in methods {
        let publisher = broker(config().with_compression(method)).await.publisher().await.unwrap();
        send(&*publisher, topic.to(), Message::new("compressible ".repeat(1000))).await.unwrap();
    }
    for ((metadata, body), method) in read(&topic, 4).await.into_iter().zip(methods) {
        assert_eq!(body, "compressible ".repeat(1000).into_bytes(), "{method:?}");
        assert_eq!(metadata.compression.unwrap_or(0) != 0, method != Compression::None, "{method:?}");
    }
    topic.delete().await;
}
