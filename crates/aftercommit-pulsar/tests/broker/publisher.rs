use std::time::Duration;

use aftercommit_core::{Destination, Message, Outgoing, PublishError, Subscription};
use futures_util::future::join_all;
use serde_json::json;

use crate::shared::{
    Topic, broker, config, declared, operate, operate_on, publisher, refused, send, send_retry, unique,
};
use crate::support::{TIMEOUT, ack, take, take_one};

#[tokio::test]
async fn receipt_contains_the_message_position() {
    let topic = Topic::new("receipt", None).await;
    let publisher = publisher().await;
    for entry in 0..3 {
        let receipt = send(&*publisher, topic.to(), Message::new("x")).await.unwrap();
        let position = receipt.position.unwrap();
        let parts: Vec<_> = position.split(':').collect();
        assert_eq!((receipt.destination, parts.len()), (topic.to(), 3), "{position}");
        assert_eq!((parts[1], parts[2]), (entry.to_string().as_str(), "-1"), "{position}");
    }
    let partitioned = Topic::new("receipts", Some(2)).await;
    let to = partitioned.to().with_routing_key("1");
    let position = send(&*publisher, to, Message::new("x")).await.unwrap().position.unwrap();
    assert!(position.ends_with(":0:1"), "{position}");
    topic.delete().await;
    partitioned.delete().await;
}

fn partition(receipt: &aftercommit_core::Receipt) -> u32 {
    receipt.position.as_ref().unwrap().rsplit(':').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn keys_select_the_same_partition_as_in_java_clients() {
    // Java's `String.hashCode() & Integer.MAX_VALUE`.
    const HASHES: [(&[u8], u32); 5] = [
        (b"a", 97),
        (b"order-1001", 708_180_863),
        (b"polygenelubricants", 0),
        ("größe".as_bytes(), 98_762_257),
        // As its base64: "AP8=".
        (b"\x00\xff", 2_015_092),
    ];
    let topic = Topic::new("hashed", Some(7)).await;
    let publisher = publisher().await;
    for (key, hash) in HASHES {
        let receipt = send(&*publisher, topic.to(), Message::new("x").with_key(key)).await.unwrap();
        assert_eq!(partition(&receipt), hash % 7, "{key:?}");
    }
    let mut found = Vec::new();
    for _ in 0..7 {
        found.push(partition(&send(&*publisher, topic.to(), Message::new("x")).await.unwrap()));
    }
    found.sort_unstable();
    assert_eq!(found, [0, 1, 2, 3, 4, 5, 6], "keyless messages should be sent round-robin");
    topic.delete().await;
}

#[tokio::test]
async fn routing_key_selects_the_partition() {
    let topic = Topic::new("routed", Some(3)).await;
    let refresh = Duration::from_millis(300);
    let broker = broker(config().with_partitions_refresh(refresh).unwrap()).await;
    let publisher = broker.publisher().await.unwrap();
    let to = |key: &str| topic.to().with_routing_key(key);
    let receipt = send(&*publisher, to("2"), Message::new("x").with_key("k")).await.unwrap();
    assert_eq!(partition(&receipt), 2);
    let (later, reason) = refused(send(&*publisher, to("3"), Message::new("x")).await);
    assert!(later && reason.contains("partition"), "{reason}");
    let (later, reason) = refused(send(&*publisher, to("order.created"), Message::new("x")).await);
    assert!(!later && reason.contains("order.created"), "{reason}");
    operate_on(&topic.0, |operator, name| operator.add_partitions(name, 4)).await;
    send_retry(&*publisher, &to("3"), "x").await;
    let plain = Topic::new("unrouted", None).await;
    send(&*publisher, plain.to().with_routing_key("0"), Message::new("x")).await.unwrap();
    assert!(refused(send(&*publisher, plain.to().with_routing_key("1"), Message::new("x")).await).0);
    topic.delete().await;
    plain.delete().await;
}

#[tokio::test]
async fn missing_topic_is_a_retryable_refusal_until_it_is_created() {
    let name = unique("missing");
    let publisher = publisher().await;
    for _ in 0..2 {
        let (later, reason) = refused(send(&*publisher, Destination::new(&name), Message::new("x")).await);
        assert!(later && reason.contains("does not exist"), "{reason}");
    }
    let topic = Topic::named(name, None).await;
    send(&*publisher, topic.to(), Message::new("x")).await.unwrap();
    let full = Destination::new(format!("persistent://public/default/{}", topic.0));
    send(&*publisher, full, Message::new("y")).await.unwrap();
    assert_eq!(topic.bodies().await, ["x", "y"]);
    topic.delete().await;
}

#[tokio::test]
async fn publishing_resumes_on_a_recreated_topic() {
    let topic = Topic::new("again", None).await;
    let publisher = publisher().await;
    for _ in 0..3 {
        send(&*publisher, topic.to(), Message::new("x")).await.unwrap();
    }
    let (to, name) = (topic.to(), topic.0.clone());
    topic.delete().await;
    let result = send(&*publisher, to.clone(), Message::new("gone")).await;
    let not_stored =
        matches!(result, Err(PublishError::Refused { later: true, .. } | PublishError::Unknown { .. }));
    assert!(not_stored, "{result:?}");
    let topic = Topic::named(name, None).await;
    send_retry(&*publisher, &to, "y").await;
    assert_eq!(topic.bodies().await, ["y"]);
    topic.delete().await;
}

#[tokio::test]
async fn terminated_topic_refuses_without_affecting_other_topics() {
    let (topic, other) = (Topic::new("terminated", None).await, Topic::new("other", None).await);
    let publisher = publisher().await;
    send(&*publisher, topic.to(), Message::new("x")).await.unwrap();
    operate_on(&topic.0, |operator, name| operator.terminate(name)).await;
    let first = send(&*publisher, topic.to(), Message::new("first")).await;
    assert!(first.as_ref().is_err_and(PublishError::is_retryable), "{first:?}");
    let (later, reason) = refused(send(&*publisher, topic.to(), Message::new("second")).await);
    assert!(later && reason.contains("terminated"), "{reason}");
    send(&*publisher, other.to(), Message::new("y")).await.unwrap();
    assert_eq!((topic.bodies().await, other.count().await), (vec!["x".to_owned()], 1));
    topic.delete().await;
    other.delete().await;
}

#[tokio::test]
async fn schema_enforcing_topic_refuses_without_affecting_other_topics() {
    let (namespace, name) = with_schema().await;
    let other = Topic::new("without", None).await;
    let publisher = publisher().await;
    let (later, reason) = refused(send(&*publisher, Destination::new(&name), Message::new("x")).await);
    assert!(later && reason.contains("schema"), "{reason}");
    send(&*publisher, other.to(), Message::new("y")).await.unwrap();
    other.delete().await;
    operate(move |operator| operator.delete_namespace(&namespace)).await;
}

/// A topic with a schema, in a namespace that enforces schemas for producers.
async fn with_schema() -> (String, String) {
    let namespace = format!("public/{}", unique("schema"));
    let name = format!("{namespace}/orders");
    let (created, topic) = (namespace.clone(), name.clone());
    operate(move |operator| {
        operator.create_namespace(&created)?;
        operator.set_on_namespace(&created, "schemaValidationEnforced", &json!(true))?;
        operator.create_topic(&topic, None)?;
        operator.upload_schema(&topic, &json!({"type": "STRING", "schema": "", "properties": {}}))
    })
    .await;
    (namespace, name)
}

#[tokio::test]
async fn consuming_and_dead_lettering_work_when_schemas_are_enforced() {
    let (namespace, name) = with_schema().await;
    let broker = broker(config()).await;
    let subscription = Subscription::new("tester", &name).unwrap().failures_at_broker();
    broker.declare(&subscription).await.unwrap();
    operate_on(&name, |operator, name| operator.publish(name, &["by schema"])).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let delivery = take_one(&mut source).await;
    let body = delivery.message.body.clone().unwrap();
    let dead_letter = Message::new(body.clone());
    send(&*broker.publisher().await.unwrap(), broker.dead_letter(&subscription), dead_letter).await.unwrap();
    ack(delivery).await.unwrap();
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    assert_eq!(take(&mut dead_letters, 1).await[0].message.body, Some(body));
    drop((source, dead_letters));
    operate(move |operator| operator.delete_namespace(&namespace)).await;
}

#[tokio::test]
async fn exceeded_backlog_quota_is_a_retryable_refusal() {
    let topic = Topic::new("full", None).await;
    let publisher = publisher().await;
    let quota = json!({"limitSize": 10, "policy": "producer_exception"});
    operate_on(&topic.0, move |operator, name| operator.set_on_topic(name, "backlogQuota", &quota)).await;
    let full = async {
        loop {
            match send(&*publisher, topic.to(), Message::new(vec![0; 1000])).await {
                Err(PublishError::Refused { later, reason, .. }) => return (later, reason),
                Err(PublishError::Unknown { .. }) | Ok(_) => {
                    tokio::time::sleep(Duration::from_millis(50)).await
                }
                Err(error) => panic!("{error:?}"),
            }
        }
    };
    let (later, reason) = tokio::time::timeout(TIMEOUT, full).await.expect("not full");
    assert!(later && reason.contains("is full"), "{reason}");
    // The quota has room again.
    operate_on(&topic.0, |operator, name| operator.remove_from_topic(name, "backlogQuota")).await;
    let before = topic.count().await;
    let copies = send_retry(&*publisher, &topic.to(), "there is room").await;
    let more = topic.count().await - before;
    assert!((1..=copies).contains(&more), "{more} more stored: refused messages must not be stored");
    topic.delete().await;
}

#[tokio::test]
async fn message_over_the_topic_limit_is_too_large_and_others_are_stored() {
    let topic = Topic::new("limit", None).await;
    operate_on(&topic.0, |operator, name| operator.set_on_topic(name, "maxMessageSize", &json!(2000))).await;
    let publisher = publisher().await;
    let bodies = (0..100).map(|number| vec![7; if number % 10 == 3 { 5000 } else { 900 }]);
    let results = join_all(bodies.map(|body| send(&*publisher, topic.to(), Message::new(body)))).await;
    for (number, result) in results.into_iter().enumerate() {
        match result {
            Ok(_) if number % 10 != 3 => {}
            Err(PublishError::TooLarge { .. }) if number % 10 == 3 => {}
            result => panic!("{number}: {result:?}"),
        }
    }
    assert_eq!(topic.count().await, 90, "every other message should be stored once");
    topic.delete().await;
}

#[tokio::test]
async fn lowered_size_limit_refuses_only_the_oversized_message() {
    let topic = Topic::new("later", None).await;
    let publisher = publisher().await;
    send(&*publisher, topic.to(), Message::new("x")).await.unwrap();
    operate_on(&topic.0, |operator, name| operator.set_on_topic(name, "maxMessageSize", &json!(2000))).await;
    // The publisher still has the old limit cached.
    let body = |number: u32| vec![7; if number == 20 { 5000 } else { 900 }];
    let sending = (0..50).map(|number| send(&*publisher, topic.to(), Message::new(body(number))));
    for (number, result) in join_all(sending).await.into_iter().enumerate() {
        if number == 20 {
            let (later, reason) = refused(result);
            assert!(later && reason.contains("maximum message size"), "{reason}");
        } else {
            result.unwrap();
        }
    }
    let result = send(&*publisher, topic.to(), Message::new(body(20))).await;
    assert!(matches!(result, Err(PublishError::TooLarge { .. })), "known limit: {result:?}");
    assert_eq!(topic.count().await, 50);
    topic.delete().await;
}

#[tokio::test]
async fn client_size_limit_is_inclusive_and_counts_headers() {
    let topic = Topic::new("large", None).await;
    let publisher = publisher().await;
    // 1 KiB is reserved for broker overhead, and 256 bytes per message for metadata.
    let largest = 5_242_880 - 1024 - 256;
    let body = |bytes: usize| Message::new(vec![7; bytes]);
    let result = send(&*publisher, topic.to(), body(largest + 1)).await;
    let Err(PublishError::TooLarge { reason, .. }) = result else { panic!("{result:?}") };
    assert!(reason.contains("5241857") && reason.contains("5241856"), "{reason}");
    send(&*publisher, topic.to(), body(largest)).await.unwrap();
    let mut oversized = body(1000);
    oversized.headers.append("diagnostics", "x".repeat(5_300_000));
    let result = send(&*publisher, topic.to(), oversized).await;
    assert!(matches!(result, Err(PublishError::TooLarge { .. })), "{result:?}");
    let mut properties = body(1000);
    properties.headers.append("diagnostics", "x".repeat(5_000_000));
    send(&*publisher, topic.to(), properties).await.unwrap();
    assert_eq!(topic.count().await, 2);
    topic.delete().await;
}

#[tokio::test]
async fn concurrent_publishes_are_stored_once_and_in_order() {
    let topic = Topic::new("thousand", None).await;
    let publisher = publisher().await;
    let sending =
        (0..1000).map(|number: u32| send(&*publisher, topic.to(), Message::new(number.to_string())));
    let mut positions: Vec<(u64, u64)> = Vec::new();
    for result in join_all(sending).await {
        let position = result.unwrap().position.unwrap();
        let mut parts = position.split(':').map(|part| part.parse().unwrap_or_default());
        positions.push((parts.next().unwrap(), parts.next().unwrap()));
    }
    assert!(positions.is_sorted(), "receipts should be in publish order");
    assert_eq!(topic.count().await, 1000);
    topic.delete().await;
}

#[tokio::test]
async fn unloading_a_topic_does_not_duplicate_in_flight_publishes() {
    let topic = Topic::new("unloaded", None).await;
    let publisher = publisher().await;
    send(&*publisher, topic.to(), Message::new("x")).await.unwrap();
    let (mut confirmed, mut unknown) = (1, 0);
    for _ in 0..3 {
        let unloading = operate_on(&topic.0, |operator, name| operator.unload(name));
        let sending = (0..2000).map(|_| send(&*publisher, topic.to(), Message::new("x")));
        let (results, ()) = futures_util::future::join(join_all(sending), unloading).await;
        for result in results {
            match result {
                Ok(_) => confirmed += 1,
                Err(PublishError::Unknown { .. }) => unknown += 1,
                Err(error) => panic!("{error:?}"),
            }
        }
    }
    let count = topic.count().await;
    assert!(
        (confirmed..=confirmed + unknown).contains(&count),
        "{confirmed} confirmed, {unknown} unknown, {count} stored"
    );
    send_retry(&*publisher, &topic.to(), "y").await;
    topic.delete().await;
}

/// Pulsar would accept the message and retain it for no subscription.
#[tokio::test]
async fn retry_or_dead_letter_without_a_subscription_is_refused() {
    let (broker, subscription) = declared(config(), "unread").await;
    let publisher = broker.publisher().await.unwrap();
    let dead_letter = || Outgoing::new(broker.dead_letter(&subscription), Message::new("dead letter"));
    let retry = || broker.again(&subscription, Message::new("again"), Duration::ZERO).unwrap();
    for outgoing in [&dead_letter as &(dyn Fn() -> Outgoing + Sync), &retry] {
        publisher.publish(outgoing()).await.unwrap();
        let topic = outgoing().destination.name;
        operate(move |operator| {
            operator
                .remove(&format!("admin/v2/persistent/public/default/{topic}/subscription/tester?force=true"))
        })
        .await;
        for _ in 0..3 {
            let refused = publisher.publish(outgoing()).await.unwrap_err();
            assert!(matches!(&refused, PublishError::Refused { later: true, .. }), "{refused:?}");
            assert!(refused.to_string().contains("declare the subscription"), "{refused}");
        }
        broker.declare(&subscription).await.unwrap();
        publisher.publish(outgoing()).await.unwrap();
    }
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    // The first message was deleted with its subscription; the broker had accepted one of the refused ones.
    let found = take(&mut dead_letters, 1).await;
    assert_eq!(found[0].message.body.as_deref(), Some(&b"dead letter"[..]));
}
