use std::collections::HashSet;

use aftercommit_core::{Destination, Message, Outgoing, PublishError, Subscription};
use futures_util::future::join_all;
use serde_json::json;

use crate::management;
use crate::support::{Queue, ack, assert_no_delivery, config, plain_config, send, take_one, text};

#[tokio::test]
async fn missing_exchange_does_not_affect_concurrent_publishes() {
    let queue = Queue::new("among").await;
    let publisher = queue.publisher().await;
    let publishes = (0..60).map(|n| {
        let to = match n % 3 {
            0 => Destination::new("test.no.exchange"),
            1 => Destination::new("amq.direct").with_routing_key("test.nowhere"),
            _ => queue.destination(),
        };
        let publisher = &publisher;
        async move { (n, send(&**publisher, to, Message::new("x")).await) }
    });
    for (n, result) in join_all(publishes).await {
        let is_expected = match (&result, n % 3) {
            (Err(PublishError::Refused { later: true, reason, .. }), 0) => {
                reason.contains("test.no.exchange")
            }
            (Err(PublishError::Unroutable { .. }), 1) => true,
            (Ok(_), rest) => rest == 2,
            _ => false,
        };
        assert!(is_expected, "{n}: {result:?}");
    }
}

#[tokio::test]
async fn deleted_exchange_leaves_in_flight_publishes_unknown_then_is_refused() {
    let queue = Queue::new("deleted").await;
    let exchange = crate::support::unique("deleted.exchange");
    management::put(&format!("exchanges/%2f/{exchange}"), &serde_json::json!({ "type": "fanout" }));
    let publisher = queue.publisher().await;
    let result = send(&*publisher, Destination::new(&exchange), Message::new("x")).await;
    assert!(matches!(result, Err(PublishError::Unroutable { .. })), "{result:?}");
    management::delete(&format!("exchanges/%2f/{exchange}"));
    let to = |n: u32| if n == 10 { Destination::new(&exchange) } else { queue.destination() };
    let results = join_all((0..20).map(|n| send(&*publisher, to(n), Message::new(n.to_string())))).await;
    let mut confirmed = 0;
    for (n, result) in (0..).zip(results) {
        match result {
            Ok(_) if n != 10 => confirmed += 1,
            Err(PublishError::Unknown { .. }) => {}
            // It was alone in flight if the others had already been confirmed.
            Err(PublishError::Refused { later: true, .. }) if n == 10 => {}
            result => panic!("{n}: {result:?}"),
        }
    }
    // Sent one at a time, the publish that closes the channel is refused and the others succeed.
    let result = send(&*publisher, Destination::new(&exchange), Message::new("x")).await;
    assert!(matches!(result, Err(PublishError::Refused { later: true, .. })), "{result:?}");
    send(&*publisher, queue.destination(), Message::new("last")).await.unwrap();
    let mut source = queue.source().await;
    let mut bodies = Vec::new();
    while bodies.last().is_none_or(|body| body != "last") {
        bodies.push(text(&take_one(&mut source).await));
    }
    assert!(bodies.len() > confirmed, "{confirmed} confirmed, received {bodies:?}");
}

/// Nacks that come with `multiple`, acks and returns all mixed on one channel.
#[tokio::test]
async fn full_queue_stores_exactly_the_confirmed_messages() {
    for kind in ["quorum", "classic"] {
        let name = crate::support::unique("full");
        let arguments =
            serde_json::json!({ "x-queue-type": kind, "x-max-length": 10, "x-overflow": "reject-publish" });
        management::queue(&name, &arguments);
        let broker = crate::support::broker(config()).await;
        let queue = Queue::of(broker, Subscription::new("tester", name).unwrap().failures_at_broker());
        let publisher = queue.publisher().await;
        let publishes = (0..1000).map(|n| {
            let to = if n % 5 == 0 {
                queue.destination().with_routing_key("test.nowhere")
            } else {
                queue.destination()
            };
            let publisher = &publisher;
            async move { (n, send(&**publisher, to, Message::new(n.to_string())).await) }
        });
        let mut accepted = HashSet::new();
        let mut rejected = 0;
        for (n, result) in join_all(publishes).await {
            match result {
                Ok(_) if n % 5 != 0 => drop(accepted.insert(n.to_string())),
                Err(PublishError::Refused { later: true, .. }) if n % 5 != 0 => rejected += 1,
                Err(PublishError::Unroutable { .. }) if n % 5 == 0 => {}
                result => panic!("{kind} {n}: {result:?}"),
            }
        }
        assert!(rejected > 0, "{kind}: the queue was never full");
        let mut source = queue.source().await;
        let mut stored = HashSet::new();
        while stored.len() < accepted.len() {
            let delivery = take_one(&mut source).await;
            assert!(stored.insert(text(&delivery)), "{kind}: duplicate delivery");
            ack(delivery).await.unwrap();
        }
        assert_eq!(stored, accepted, "{kind}");
        assert_no_delivery(&mut source).await;
    }
}

#[tokio::test]
async fn names_and_bodies_that_do_not_fit_are_refused_before_sending() {
    let queue = Queue::with(config().with_max_message_size(1000).unwrap(), "fit", None).await;
    let publisher = queue.publisher().await;
    let long = "x".repeat(256);
    for (to, message) in [
        (queue.destination().with_routing_key(&long), Message::new("")),
        (Destination::new(&long), Message::new("")),
        (queue.destination(), Message::new("").with_type(&long)),
    ] {
        let error = send(&*publisher, to, message).await.unwrap_err();
        assert!(matches!(error, PublishError::Refused { later: false, .. }), "{error:?}");
    }
    let error = send(&*publisher, queue.destination(), Message::new(vec![0; 1001])).await.unwrap_err();
    assert!(matches!(error, PublishError::TooLarge { .. }), "{error:?}");
    let mut wide = Message::new("");
    wide.headers.append("wide", "y".repeat(200_000));
    let error = send(&*publisher, queue.destination(), wide).await.unwrap_err();
    assert!(matches!(error, PublishError::TooLarge { .. }), "{error:?}");
    send(&*publisher, queue.destination(), Message::new(vec![0; 1000])).await.unwrap();
}

#[tokio::test]
async fn ordered_batch_requires_a_quorum_queue_without_a_length_limit() {
    let limited = json!({ "x-queue-type": "quorum", "x-max-length": 5, "x-overflow": "reject-publish" });
    for config in [config(), plain_config()] {
        for (arguments, count) in
            [(&json!({ "x-queue-type": "quorum" }), 300), (&limited, 0), (&json!({}), 0)]
        {
            let queue = Queue::existing(config.clone(), arguments, 300).await;
            let outgoing =
                |number: usize| Outgoing::new(queue.destination(), Message::new(number.to_string()));
            let messages: Vec<_> = (0..300).map(outgoing).collect();
            let results = queue.publisher().await.publish_in_order(&messages).await;
            assert_eq!(results.into_iter().flatten().filter(Result::is_ok).count(), count, "{arguments}");
            let mut source = queue.source().await;
            for number in 0..count {
                assert_eq!(text(&take_one(&mut source).await), number.to_string());
            }
            assert_no_delivery(&mut source).await;
        }
    }
}
