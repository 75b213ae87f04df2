//! The stored records, read with rdkafka alone.

use aftercommit_core::{HeaderValue, Message};
use rdkafka::message::{Headers as _, Message as _, OwnedMessage};
use time::OffsetDateTime;

use crate::support::{Topic, broker, config, records, send};

fn headers(record: &OwnedMessage) -> Vec<(String, Option<Vec<u8>>)> {
    let headers = record.headers().map(|headers| {
        headers.iter().map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect()
    });
    headers.unwrap_or_default()
}

async fn stored_record(message: Message) -> OwnedMessage {
    let topic = Topic::new("record", 1, &[]).await;
    let publisher = broker(config()).await.publisher().await.unwrap();
    send(&*publisher, topic.to(), message).await.unwrap();
    let record = records(&topic.0, 0, 1).await.remove(0);
    topic.delete().await;
    record
}

#[tokio::test]
async fn message_fields_use_the_documented_header_names() {
    let mut message = Message::new("{}").with_id("evt-1").with_type("order.created").with_key("order-1");
    message.schema_version = Some("2".to_owned());
    message.aggregate_id = Some("order-1".to_owned());
    message.trace_id = Some("trace-1".to_owned());
    message.correlation_id = Some("conversation-1".to_owned());
    message.occurred_at = Some(OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap());
    message.native.append("content_type", HeaderValue::ShortText("application/json".into()));
    message.headers.append("tenant", "blue");
    message.headers.append("tenant", HeaderValue::Null);
    let record = stored_record(message).await;
    assert_eq!((record.key(), record.payload()), (Some(&b"order-1"[..]), Some(&b"{}"[..])));
    let expected = [
        ("tenant", Some("blue")),
        ("tenant", None),
        ("messageId", Some("evt-1")),
        ("eventType", Some("order.created")),
        ("schemaVersion", Some("2")),
        ("aggregateId", Some("order-1")),
        ("traceId", Some("trace-1")),
        ("correlationId", Some("conversation-1")),
        ("occurredAt", Some("2023-11-14T22:13:20Z")),
        ("content-type", Some("application/json")),
    ];
    let expected: Vec<_> =
        expected.iter().map(|(name, value)| ((*name).to_owned(), value.map(|text| text.into()))).collect();
    assert_eq!(headers(&record), expected);
}

#[tokio::test]
async fn null_and_empty_keys_and_bodies_stay_distinct() {
    for (key, body) in
        [(None, None), (None, Some("")), (Some(""), None), (Some(""), Some("")), (Some("k"), None)]
    {
        let mut message = Message::default();
        (message.key, message.body) = (key.map(Into::into), body.map(Into::into));
        let record = stored_record(message).await;
        assert_eq!((record.key(), record.payload()), (key.map(str::as_bytes), body.map(str::as_bytes)));
        assert_eq!(headers(&record), []);
    }
}

/// Retention counts from the record's timestamp, so the broker could delete a record with an old one before it is read.
#[tokio::test]
async fn record_timestamp_is_the_publish_time() {
    let before = OffsetDateTime::now_utc().unix_timestamp() * 1000;
    let mut message = Message::new("old");
    message.occurred_at = Some(OffsetDateTime::UNIX_EPOCH);
    message.native.append("timestamp", HeaderValue::I64(1));
    let record = stored_record(message).await;
    let at = record.timestamp().to_millis().unwrap();
    assert!(at >= before && at < before + 60_000, "timestamp {at}, test started at {before}");
}
