use aftercommit_core::{
    Broker as _, Destination, HeaderValue, Message, Outgoing, PublishError, Severity, Subscription,
};
use aftercommit_sqlqueue::{Config, SqlQueue};
use time::{Date, Month, PrimitiveDateTime, Time, UtcOffset};

use crate::support::{Fixture, ack, body, take_one};

#[tokio::test]
async fn envelope_edge_cases_survive_a_round_trip() {
    let fixture = Fixture::new().await;
    let mut sent = Message::new(&b""[..]).with_id(&b"\x00\xff"[..]).with_type("a\0b").with_key(&b""[..]);
    sent.schema_version = Some(String::new());
    sent.trace_id = Some("\0".to_owned());
    sent.correlation_id = Some("größer".to_owned());
    sent.headers.append("nan", HeaderValue::F64(f64::from_bits(0x7ff8_0000_0000_0001)));
    sent.headers.append("", HeaderValue::text("\0"));
    let date = PrimitiveDateTime::new(
        Date::from_calendar_date(-3, Month::February, 1).unwrap(),
        Time::from_hms_nano(1, 2, 3, 456_789_012).unwrap(),
    );
    sent.occurred_at = Some(date.assume_offset(UtcOffset::from_hms(-5, -30, -7).unwrap()));
    fixture.publish(sent.clone()).await.unwrap();
    let mut source = fixture.source().await;
    let delivery = take_one(&mut source).await;
    let received = Message::clone(&delivery.message);
    let plain = |message: &Message| {
        let mut message = message.clone();
        message.origin = Default::default();
        format!("{message:?}")
    };
    assert_eq!(plain(&received), plain(&sent));
    assert_eq!(received.occurred_at.unwrap().offset(), sent.occurred_at.unwrap().offset());
    ack(delivery).await.unwrap();
}

/// A row written by another program is delivered, whatever it contains.
#[tokio::test]
async fn malformed_external_row_is_delivered() {
    let fixture = Fixture::new().await;
    fixture
        .execute(
            "INSERT INTO aftercommit_queue_messages (position, queue) \
             SELECT 1, id FROM aftercommit_queue_queues WHERE name = 'orders'; \
             INSERT INTO aftercommit_queue_contents \
             (position, published_at, exchange, routing_key, headers, event_type, body) \
             VALUES (1, 0, '', 'orders', '{not json', CAST(x'ff' AS TEXT), x'31')",
        )
        .await;
    let mut source = fixture.source().await;
    let delivery = take_one(&mut source).await;
    assert_eq!(body(&delivery), b"1");
    assert_eq!(delivery.message.event_type.as_deref(), Some("\u{fffd}"));
    let kept = delivery.message.headers.get("aftercommit-unreadable-headers");
    assert_eq!(kept, Some(&HeaderValue::text("{not json")));
    ack(delivery).await.unwrap();
}

#[tokio::test]
async fn routing_by_exact_key_or_wildcard_stores_one_copy_per_queue() {
    let fixture = Fixture::new().await;
    let every = Subscription::new("audit", "all").unwrap().failures_at_broker().with_binding("events", "#");
    let every = every.with_binding("events", "created").with_binding("", "all");
    fixture.queue.declare(&every).await.unwrap();
    let send = async |name: &str, key: &str| {
        let to = Destination::new(name).with_routing_key(key);
        fixture.publisher.publish(Outgoing::new(to, Message::new("x"))).await
    };
    send("events", "created").await.unwrap();
    send("events", "Created").await.unwrap();
    send("", "all").await.unwrap();
    assert!(matches!(send("", "nobody").await, Err(PublishError::Unroutable { .. })));
    assert!(matches!(send("nowhere", "x").await, Err(PublishError::Refused { later: true, .. })));
    assert_eq!(fixture.queue.depth("orders").await.unwrap().ready, 1);
    assert_eq!(fixture.queue.depth("all").await.unwrap().ready, 3);
    assert_eq!(fixture.queue.check(&every).await.unwrap(), []);
    let error = fixture.queue.depth("nowhere").await.unwrap_err().to_string();
    assert!(error.contains("queue nowhere"), "{error}");
}

#[tokio::test]
async fn oversized_and_deeply_nested_headers_are_refused() {
    let fixture = Fixture::with(|config| config.with_max_message_size(1000).unwrap()).await;
    let mut large = Message::new("small");
    large.headers.append("large", HeaderValue::text("x".repeat(1000)));
    assert!(matches!(fixture.publish(large).await, Err(PublishError::TooLarge { .. })));
    let mut deep = Message::new("deep");
    let nested = (0..40).fold(HeaderValue::Null, |inner, _| HeaderValue::List(vec![inner]));
    deep.headers.append("nested", nested);
    assert!(matches!(fixture.publish(deep).await, Err(PublishError::Refused { later: false, .. })));
}

#[tokio::test]
async fn check_warns_about_other_tables_in_the_file() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.queue.check(&fixture.subscription).await.unwrap(), []);
    fixture.execute("CREATE TABLE orders (id INTEGER PRIMARY KEY)").await;
    let findings = fixture.queue.check(&fixture.subscription).await.unwrap();
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert_eq!(findings[0].severity, Severity::Warn);
    assert!(findings[0].to_string().contains("file of its own"), "{findings:?}");
}

#[tokio::test]
async fn newer_schema_is_refused() {
    let fixture = Fixture::new().await;
    fixture.execute("INSERT INTO aftercommit_queue_versions (version, name) VALUES (1000, 'later')").await;
    let error = SqlQueue::connect(Config::at(fixture.path()).unwrap()).await.unwrap_err();
    assert!(!error.is_retryable() && error.to_string().contains("newer"), "{error}");
}
