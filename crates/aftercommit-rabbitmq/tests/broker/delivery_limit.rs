//! A delivery limit that the client cannot see loses nothing.

use aftercommit_core::{
    Backlog, BrokerError, Delivery, Destination, Message, Redelivered, Source, Subscription,
};
use serde_json::json;

use crate::management;
use crate::support::{Queue, ack, assert_no_delivery, broker, many, one, plain_config, send, text, unique};

fn texts(deliveries: &[Delivery]) -> Vec<String> {
    deliveries.iter().map(text).collect()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Dead letters in a queue that an operator declared with this delivery limit.
async fn dead_letters(limit: u32, count: usize) -> Queue {
    let subscription = Subscription::new("tester", unique("limited")).unwrap().with_prefetch(10).unwrap();
    let queue = Queue::of(broker(plain_config()).await, subscription);
    let dead = queue.broker.dead_letter(&queue.subscription);
    management::queue(&dead.routing_key, &json!({ "x-queue-type": "quorum", "x-delivery-limit": limit }));
    let publisher = queue.broker.publisher().await.unwrap();
    for body in numbers(count) {
        send(&*publisher, dead.clone(), Message::new(body)).await.unwrap();
    }
    queue
}

async fn read(queue: &Queue) -> Box<dyn Source> {
    queue.broker.dead_letters(&queue.subscription).await.unwrap()
}

/// A source that an operator declared with the lowest delivery limit that is protected.
async fn limited(prefetch: u16) -> Queue {
    let subscription =
        Subscription::new("tester", unique("limited")).unwrap().with_prefetch(prefetch).unwrap();
    let queue = Queue::of(broker(plain_config()).await, subscription);
    management::queue(
        &queue.subscription.source,
        &json!({ "x-queue-type": "quorum", "x-delivery-limit": 2 }),
    );
    queue
}

#[tokio::test]
async fn a_crash_loop_loses_nothing_and_keeps_the_order_of_the_backlog() {
    let queue = limited(20).await;
    queue.publish(numbers(70)).await;
    for start in 0..10 {
        // Dropped without a close, as by a crash.
        let mut source = queue.source().await;
        let deliveries = many(&mut source, 20).await;
        assert_eq!(texts(&deliveries), numbers(20), "start {start}");
        let expected = if start == 0 { Redelivered::No } else { Redelivered::Yes };
        for delivery in &deliveries {
            assert_eq!(
                (delivery.redelivered, delivery.message.headers.len()),
                (expected, 0),
                "start {start}"
            );
        }
    }
    let mut source = queue.source().await;
    for expected in numbers(70) {
        let delivery = one(&mut source).await;
        assert_eq!(text(&delivery), expected);
        ack(delivery).await.unwrap();
    }
    assert_no_delivery(&mut source).await;
}

#[tokio::test]
async fn restarts_keep_the_order_and_the_origin_while_messages_arrive() {
    let (queue, exchange) = (limited(10).await, "amq.topic");
    let key = &queue.subscription.source;
    management::bind(key, exchange, key);
    let publisher = queue.broker.publisher().await.unwrap();
    let publishing = async {
        for body in numbers(300) {
            send(&*publisher, Destination::new(exchange).with_routing_key(key), Message::new(body))
                .await
                .unwrap();
        }
    };
    let consuming = async {
        let mut handled = Vec::new();
        // Some runs end before they have received anything.
        for count in [0, 3, 0, 0, 1, 2, 0, 4, 1, 0, 0, 0, 3, 2, 284] {
            let mut source = queue.source().await;
            for _ in 0..count {
                let delivery = one(&mut source).await;
                let origin = &delivery.message.origin;
                assert_eq!((&*origin.destination, origin.routing_key.as_ref()), (exchange, Some(key)));
                handled.push(text(&delivery));
                ack(delivery).await.unwrap();
            }
            source.close().await.unwrap();
        }
        handled
    };
    let ((), handled) = tokio::join!(publishing, consuming);
    assert_eq!(handled, numbers(300));
    assert_no_delivery(&mut queue.source().await).await;
}

#[tokio::test]
async fn two_consumers_receive_each_republished_message_once() {
    let queue = limited(10).await;
    queue.publish(numbers(100)).await;
    for _ in 0..2 {
        let mut source = queue.source().await;
        many(&mut source, 10).await;
        source.close().await.unwrap();
    }
    let (mut first, mut second) = tokio::join!(queue.source(), queue.source());
    let mut handled = Vec::new();
    while handled.len() < 100 {
        let delivery = tokio::select! {
            delivery = one(&mut first) => delivery,
            delivery = one(&mut second) => delivery,
        };
        handled.push(text(&delivery).parse::<usize>().unwrap());
        ack(delivery).await.unwrap();
    }
    handled.sort_unstable();
    assert_eq!(handled, (0..100).collect::<Vec<_>>());
    tokio::join!(assert_no_delivery(&mut first), assert_no_delivery(&mut second));
}

#[tokio::test]
async fn reading_dead_letters_destroys_none_and_keeps_their_order() {
    // Fewer than the prefetch, and more than one chunk beyond it.
    for (limit, count) in [(0, 4), (1, 230)] {
        let queue = dead_letters(limit, count).await;
        for round in 0..3 {
            let mut source = read(&queue).await;
            assert_eq!(texts(&many(&mut source, 4).await), numbers(4), "round {round}");
            source.close().await.unwrap();
        }
        let mut source = read(&queue).await;
        for expected in numbers(count) {
            let delivery = many(&mut source, 1).await.remove(0);
            assert_eq!(text(&delivery), expected);
            ack(delivery).await.unwrap();
        }
        assert_no_delivery(&mut source).await;
    }
}

#[tokio::test]
async fn the_end_of_the_dead_letters_comes_from_the_broker() {
    let queue = dead_letters(5, 12).await;
    let mut source = read(&queue).await;
    let window = many(&mut source, 10).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining, "two exceed the prefetch");
    for delivery in window {
        ack(delivery).await.unwrap();
    }
    many(&mut source, 1).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining, "one is in transit or buffered");
    many(&mut source, 1).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
}

#[tokio::test]
async fn a_user_who_cannot_republish_is_refused_unless_there_is_no_limit() {
    let queue = dead_letters(5, 1).await;
    let user = unique("reader");
    management::put(&format!("users/{user}"), &json!({ "password": "p", "tags": "" }));
    management::put(
        &format!("permissions/%2f/{user}"),
        &json!({ "configure": "", "read": ".*", "write": "" }),
    );
    let config = plain_config().with_credentials(&user, "p");
    let refused = broker(config.clone()).await.dead_letters(&queue.subscription).await.err();
    let allowed =
        broker(config.assume_no_delivery_limit()).await.dead_letters(&queue.subscription).await.err();
    management::delete(&format!("users/{user}"));
    let Some(BrokerError::Denied { reason, .. }) = refused else { panic!("{refused:?}") };
    for part in ["delivery-limit", "set_permissions", "assume_no_delivery_limit=true"] {
        assert!(reason.contains(part), "{reason}");
    }
    assert!(allowed.is_none(), "{allowed:?}");
}
