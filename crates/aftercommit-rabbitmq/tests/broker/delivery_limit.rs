//! A delivery limit loses nothing, and only messages near it are copied.

use aftercommit_core::{Backlog, BrokerError, Delivery, Message, Redelivered, Source};
use lapin::options::BasicPublishOptions;
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Connection, ConnectionProperties};
use serde_json::json;
use test_support::broker::ack_each;

use crate::management::{self, User};
use crate::support::{
    Queue, ack, assert_no_delivery, broker, plain_config, send, subscription, take, take_one, text,
};

fn texts(deliveries: &[Delivery]) -> Vec<String> {
    deliveries.iter().map(text).collect()
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Dead letters in a queue that an operator declared with this delivery limit.
async fn dead_letters(limit: u32, count: usize) -> Queue {
    let subscription = subscription("limited").with_prefetch(10).unwrap();
    let queue = Queue::of(broker(plain_config()).await, subscription);
    let dead = queue.broker.dead_letter(&queue.subscription);
    management::queue(&dead.routing_key, &json!({ "x-queue-type": "quorum", "x-delivery-limit": limit }));
    let publisher = queue.publisher().await;
    for body in numbers(count) {
        send(&*publisher, dead.clone(), Message::new(body)).await.unwrap();
    }
    queue
}

async fn read(queue: &Queue) -> Box<dyn Source> {
    queue.broker.dead_letters(&queue.subscription).await.unwrap()
}

/// A source that an operator declared with a delivery limit of 2.
async fn limited(prefetch: u16) -> Queue {
    Queue::existing(plain_config(), &json!({ "x-queue-type": "quorum", "x-delivery-limit": 2 }), prefetch)
        .await
}

/// Acknowledges the queue's `count` messages, and returns their numbers.
async fn drain(queue: &Queue, count: usize) -> Vec<usize> {
    let (mut source, mut handled) = (queue.source().await, Vec::new());
    for _ in 0..count {
        let delivery = take_one(&mut source).await;
        handled.push(text(&delivery).parse().unwrap());
        ack(delivery).await.unwrap();
    }
    assert_no_delivery(&mut source).await;
    handled
}

async fn restart(queue: &Queue, times: usize, window: usize) {
    for _ in 0..times {
        let mut source = queue.source().await;
        take(&mut source, window).await;
        source.close().await.unwrap();
    }
}

#[tokio::test]
async fn crash_loop_loses_nothing() {
    let arguments =
        json!({ "x-queue-type": "quorum", "x-delivery-limit": 2, "x-single-active-consumer": true });
    let queue = Queue::existing(plain_config(), &arguments, 20).await;
    queue.publish(0..70).await;
    for _ in 0..10 {
        // Dropped without a close.
        take(&mut queue.source().await, 20).await;
    }
    let mut handled = drain(&queue, 70).await;
    handled.sort_unstable();
    assert_eq!(handled, (0..70).collect::<Vec<_>>());
}

#[tokio::test]
async fn only_messages_near_a_stated_limit_are_copied() {
    let queue = Queue::with(plain_config().assume_delivery_limit(4), "stated", Some(5)).await;
    let policy = management::Policy::on(&queue.subscription.source, &json!({ "delivery-limit": 4 }));
    policy.await_key("delivery-limit");
    queue.publish(0..30).await;
    restart(&queue, 5, 5).await;
    assert_eq!(drain(&queue, 30).await, (5..30).chain(0..5).collect::<Vec<_>>());
}

#[tokio::test]
async fn messages_of_a_queue_declared_without_a_limit_are_never_copied() {
    let queue = Queue::with(plain_config(), "unlimited", Some(5)).await;
    queue.publish(0..10).await;
    restart(&queue, 22, 5).await;
    let first = take_one(&mut queue.source().await).await;
    assert_eq!((text(&first).as_str(), delivery_count(&first)), ("0", 22));
}

fn delivery_count(delivery: &Delivery) -> i64 {
    delivery.message.commands.get("x-delivery-count").map_or(0, |count| count.as_i64().unwrap())
}

#[tokio::test]
async fn forty_takeovers_under_the_default_limit_copy_and_reorder_nothing() {
    let arguments = json!({ "x-queue-type": "quorum", "x-single-active-consumer": true });
    let queue = Queue::existing(plain_config(), &arguments, 16).await;
    queue.publish(0..70).await;
    let mut active = queue.source().await;
    for round in 0..40 {
        let mut window = take(&mut active, 16).await;
        let standby = queue.source().await;
        assert_eq!(texts(&window), numbers(round + 16)[round..]);
        // A copy would start at zero.
        assert_eq!(usize::try_from(delivery_count(&window[0])).unwrap(), round.min(16));
        ack(window.remove(0)).await.unwrap();
        // The next delivery proves that the queue has applied the acknowledgement.
        drop(take_one(&mut active).await);
        let stopped = std::mem::replace(&mut active, standby);
        if round % 2 == 0 {
            stopped.close().await.unwrap();
        }
    }
}

#[tokio::test]
async fn restarts_lose_and_repeat_nothing_while_messages_arrive() {
    let queue = limited(10).await;
    let consuming = async {
        let mut handled = Vec::new();
        // Some runs end before they have received anything.
        for count in [0, 3, 0, 0, 1, 2, 0, 4, 1, 0, 0, 0, 3, 2, 284] {
            let mut source = queue.source().await;
            for _ in 0..count {
                let delivery = take_one(&mut source).await;
                handled.push(text(&delivery).parse::<usize>().unwrap());
                ack(delivery).await.unwrap();
            }
            source.close().await.unwrap();
        }
        handled
    };
    let ((), mut handled) = tokio::join!(queue.publish(0..300), consuming);
    handled.sort_unstable();
    assert_eq!(handled, (0..300).collect::<Vec<_>>());
    assert_no_delivery(&mut queue.source().await).await;
}

#[tokio::test]
async fn copy_equals_its_original_and_reaches_no_other_queue() {
    let queue = limited(1).await;
    let other = limited(1).await;
    let key = queue.subscription.source.as_str();
    management::bind(key, "amq.topic", key);
    let user = User::new("", &json!({ "configure": "", "read": "", "write": ".*" }));
    let mut url = url::Url::parse(&test_servers::services::rabbitmq::url().unwrap()).unwrap();
    url.set_username(&user.0).and(url.set_password(Some("p"))).unwrap();
    let producer = Connection::connect(url.as_str(), ConnectionProperties::default()).await.unwrap();
    let mut headers = FieldTable::default();
    headers.insert("tenant".into(), AMQPValue::ShortInt(7));
    let cc = AMQPValue::LongString(other.subscription.source.as_str().into());
    headers.insert("CC".into(), AMQPValue::FieldArray(vec![cc].into()));
    let properties = BasicProperties::default()
        .with_headers(headers)
        .with_message_id("id".into())
        .with_user_id(user.0.as_str().into())
        .with_expiration("3600000".into())
        .with_priority(7)
        .with_timestamp(1_700_000_000)
        .with_reply_to("replies".into())
        .with_delivery_mode(2);
    let channel = producer.create_channel().await.unwrap();
    let options = BasicPublishOptions::default();
    channel
        .basic_publish("amq.topic".into(), key.into(), options, b"body", properties)
        .await
        .unwrap()
        .await
        .unwrap();

    let mut original = None;
    for start in 0..5 {
        let mut source = queue.source().await;
        let delivery = take_one(&mut source).await;
        assert_eq!(
            (delivery_count(&delivery), delivery.redelivered == Redelivered::Yes),
            (start % 2, start > 0)
        );
        let Message { id, origin, headers, native, body, commands, .. } = Message::clone(&delivery.message);
        let commands = ["CC", "expiration", "user_id"].map(|name| commands.get(name).expect(name).clone());
        let received = (id, origin, headers, native, body, commands);
        assert_eq!(original.get_or_insert_with(|| received.clone()), &received, "start {start}");
        source.close().await.unwrap();
    }
    assert_no_delivery(&mut other.source().await).await;
}

#[tokio::test]
async fn dead_letters_are_copied_only_near_a_known_limit() {
    let queue = dead_letters(4, 1).await;
    let reader = broker(plain_config().assume_delivery_limit(4)).await;
    for expected in [0, 1, 2, 0, 1, 2] {
        let mut source = reader.dead_letters(&queue.subscription).await.unwrap();
        assert_eq!(delivery_count(&take_one(&mut source).await), expected);
        source.close().await.unwrap();
    }
}

#[tokio::test]
async fn two_consumers_receive_each_republished_message_once() {
    let queue = limited(10).await;
    queue.publish(numbers(100)).await;
    restart(&queue, 2, 10).await;
    let (mut first, mut second) = tokio::join!(queue.source(), queue.source());
    let mut handled = Vec::new();
    while handled.len() < 100 {
        let delivery = tokio::select! {
            delivery = take_one(&mut first) => delivery,
            delivery = take_one(&mut second) => delivery,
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
            assert_eq!(texts(&take(&mut source, 4).await), numbers(4), "round {round}");
            source.close().await.unwrap();
        }
        let mut source = read(&queue).await;
        for expected in numbers(count) {
            let delivery = take(&mut source, 1).await.remove(0);
            assert_eq!(text(&delivery), expected);
            ack(delivery).await.unwrap();
        }
        assert_no_delivery(&mut source).await;
    }
}

#[tokio::test]
async fn dead_letter_backlog_is_drained_only_after_the_last_delivery() {
    let queue = dead_letters(5, 12).await;
    let mut source = read(&queue).await;
    let window = take(&mut source, 10).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining, "two exceed the prefetch");
    ack_each(window).await;
    take(&mut source, 1).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining, "one is in transit or buffered");
    take(&mut source, 1).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
}

#[tokio::test]
async fn reader_who_cannot_republish_is_refused_unless_there_is_no_limit() {
    let queue = dead_letters(5, 1).await;
    let user = User::new("", &json!({ "configure": "", "read": ".*", "write": "" }));
    let config = plain_config().with_credentials(&user.0, "p");
    let refused = broker(config.clone()).await.dead_letters(&queue.subscription).await.err();
    let allowed =
        broker(config.assume_no_delivery_limit()).await.dead_letters(&queue.subscription).await.err();
    let Some(BrokerError::Denied { reason, .. }) = refused else { panic!("{refused:?}") };
    for part in ["delivery-limit", "set_permissions", "assume_no_delivery_limit=true"] {
        assert!(reason.contains(part), "{reason}");
    }
    assert!(allowed.is_none(), "{allowed:?}");
}
