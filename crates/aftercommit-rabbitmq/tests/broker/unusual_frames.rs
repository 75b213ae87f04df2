//! Messages that can only be sent as raw frames.

use aftercommit_core::{HeaderValue, IdPolicy, Message, Redelivered};
use futures_util::StreamExt;
use test_support::broker::ack_each;

use crate::raw::{RawMessage, RawPublisher, entry, long, short};
use crate::support::{Queue, ack, assert_no_delivery, send, take_one, text};

fn nested(depth: usize) -> Vec<u8> {
    let mut value = entry(b"leaf", b'I', &7_u32.to_be_bytes());
    for _ in 0..depth {
        value = entry(b"", b'F', &long(&value));
    }
    value
}

fn unusual_messages(queue: &str) -> Vec<RawMessage> {
    let to = || RawMessage { routing_key: queue.into(), ..RawMessage::default() };
    vec![
        RawMessage { message_id: Some(b"\xff\xfe-1".to_vec()), ..to() },
        RawMessage { message_id: Some(b"\xff\xfd-1".to_vec()), ..to() },
        RawMessage { event_type: Some(b"\xc3".to_vec()), correlation_id: Some(b"\x80".to_vec()), ..to() },
        RawMessage { headers: entry(b"na\xffme", b't', &[1]), ..to() },
        RawMessage { headers: entry(b"text", b'S', &long(b"\xff\xfe")), ..to() },
        RawMessage { headers: nested(5), ..to() },
        RawMessage { headers: nested(100), ..to() },
        RawMessage { headers: nested(15_000), ..to() },
        RawMessage { headers: entry(b"huge", b'l', &[0xff; 8]), ..to() },
        RawMessage { headers: entry(b"time", b'T', &[0xff; 8]), ..to() },
        RawMessage {
            headers: [entry(b"twice", b'I', &[0; 4]), entry(b"twice", b'I', &[1; 4])].concat(),
            ..to()
        },
        RawMessage { headers: entry(b"", b'V', &[]), ..to() },
    ]
}

/// Headers that would disconnect or crash a client that does not validate them.
#[tokio::test]
async fn unusual_frames_are_delivered_without_losing_the_subscription() {
    for queue in [Queue::new("odd").await, Queue::classic("odd").await] {
        let mut source = queue.source().await;
        let unusual = unusual_messages(&queue.subscription.source);
        let count = unusual.len();
        let name = queue.subscription.source.clone();
        tokio::task::spawn_blocking(move || {
            let mut raw = RawPublisher::connect();
            for (n, mut message) in unusual.into_iter().enumerate() {
                message.body = n.to_string().into_bytes();
                raw.publish("", &message).unwrap_or_else(|error| panic!("{n}: {error}"));
            }
            let last =
                RawMessage { routing_key: name.into(), body: b"last".to_vec(), ..RawMessage::default() };
            raw.publish("", &last).unwrap();
        })
        .await
        .unwrap();
        let mut deliveries = Vec::new();
        for _ in 0..=count {
            let delivery = take_one(&mut source).await;
            assert_eq!(delivery.redelivered, Redelivered::No, "the subscription was lost at {delivery:?}");
            deliveries.push(delivery);
        }
        assert_eq!(text(&deliveries[count]), "last");
        let message = |n: usize| &deliveries[n].message;
        assert_eq!(message(0).id.as_deref(), Some(&b"\xff\xfe-1"[..]));
        assert_eq!(message(1).id.as_deref(), Some(&b"\xff\xfd-1"[..]), "non-UTF-8 ids should stay distinct");
        let resolved = |n| IdPolicy::default().resolve(message(n)).unwrap();
        assert_ne!(resolved(0), resolved(1));
        assert_eq!(message(2).event_type.as_deref(), Some("?"));
        assert_eq!(message(3).headers.get("na?me"), Some(&HeaderValue::Bool(true)));
        assert_eq!(message(4).headers.get("text"), Some(&HeaderValue::Text((&b"\xff\xfe"[..]).into())));
        assert!(matches!(message(5).headers.get(""), Some(HeaderValue::Table(_))));
        assert!(matches!(message(8).headers.get("huge"), Some(HeaderValue::I64(-1))));
        assert_eq!(message(11).headers.get(""), Some(&HeaderValue::Null));
        ack_each(deliveries).await;
        assert_no_delivery(&mut source).await;
    }
}

#[tokio::test]
async fn message_with_a_non_utf8_routing_key_is_delivered() {
    let mut queue = Queue::new("oddkey").await;
    let exchange = crate::support::unique("odd.exchange");
    queue.subscription = queue.subscription.clone().with_binding(&exchange, "#");
    queue.broker.declare(&queue.subscription).await.unwrap();
    let mut source = queue.source().await;
    tokio::task::spawn_blocking(move || {
        let message = RawMessage { routing_key: b"a.\xff".to_vec(), ..RawMessage::default() };
        RawPublisher::connect().publish(&exchange, &message).unwrap();
    })
    .await
    .unwrap();
    let delivery = take_one(&mut source).await;
    assert_eq!(delivery.message.origin.routing_key.as_deref(), Some("a.?"));
    ack(delivery).await.unwrap();
}

/// lapin reads a NUL in a short string and refuses to write one. Without a copy, such a message could never leave its queue.
#[tokio::test]
async fn message_with_nul_in_its_short_strings_can_be_republished() {
    let queue = Queue::new("nul").await;
    let mut source = queue.source().await;
    let raw = RawMessage {
        routing_key: queue.subscription.source.clone().into(),
        message_id: Some(b"\0\0\0\x01".to_vec()),
        event_type: Some(b"paid\0".to_vec()),
        correlation_id: Some(b"\0\x02".to_vec()),
        headers: entry(b"out\0er", b'F', &long(&entry(b"in\0ner", b't', &[1]))),
        ..RawMessage::default()
    };
    tokio::task::spawn_blocking(move || RawPublisher::connect().publish("", &raw).unwrap()).await.unwrap();
    let original = take_one(&mut source).await;
    let publisher = queue.publisher().await;
    send(&*publisher, queue.destination(), Message::clone(&original.message)).await.unwrap();
    let copy = take_one(&mut source).await;

    let inner = HeaderValue::Table([("in?ner".to_owned(), HeaderValue::Bool(true))].into_iter().collect());
    for message in [&original.message, &copy.message] {
        assert_eq!(message.id.as_deref(), Some(&b"\0\0\0\x01"[..]));
        assert_eq!(message.event_type.as_deref(), Some("paid\0"));
        assert_eq!(message.correlation_id.as_deref(), Some("\0\x02"));
        assert_eq!(message.headers.get("out?er"), Some(&inner));
    }
    ack_each(vec![original, copy]).await;
}

#[tokio::test]
async fn malformed_header_values_are_refused_by_the_broker() {
    let queue = Queue::new("unknown").await;
    let name = queue.subscription.source.clone();
    tokio::task::spawn_blocking(move || {
        let cut = [short(b"cut"), b"S".to_vec(), 100_u32.to_be_bytes().to_vec()].concat();
        for headers in [entry(b"n", b'z', &[0, 0]), entry(b"n", b'U', &[0, 0]), cut] {
            let message = RawMessage { routing_key: name.clone().into(), headers, ..RawMessage::default() };
            RawPublisher::connect().publish("", &message).unwrap_err();
        }
    })
    .await
    .unwrap();
}

/// The reason for the frame filter. If this fails, lapin can now read such messages.
#[tokio::test]
async fn unfiltered_lapin_disconnects_on_a_non_utf8_message_id() {
    let queue = Queue::new("alone").await;
    let name = queue.subscription.source.clone();
    let message = RawMessage {
        message_id: Some(b"\xff".to_vec()),
        routing_key: name.clone().into(),
        ..RawMessage::default()
    };
    tokio::task::spawn_blocking(move || RawPublisher::connect().publish("", &message).unwrap())
        .await
        .unwrap();
    let url = test_servers::services::rabbitmq::url().unwrap();
    let connection = lapin::Connection::connect(&url, lapin::ConnectionProperties::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    let options = lapin::options::BasicConsumeOptions::default();
    let table = lapin::types::FieldTable::default();
    let mut consumer = channel.basic_consume(name.as_str().into(), "".into(), options, table).await.unwrap();
    let next = consumer.next().await.unwrap();
    assert!(next.is_err(), "lapin unexpectedly decoded it: {next:?}");
    assert!(!connection.status().connected());
}
