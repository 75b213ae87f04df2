//! A FIFO queue delivers several messages at once, and keeps each key's order when one of them is not acknowledged.

use std::time::Duration;

use aftercommit_core::{Message, Order, Redelivered, Settled, Settlement, Subscription};

use crate::support::{ack, body, connect, declared, findings, send, shared_url, subscription, take, until};

#[tokio::test(flavor = "multi_thread")]
async fn messages_behind_an_abandoned_one_are_lost_and_redelivered_in_order() {
    let (broker, subscription) = declared(&shared_url("fifo=true&queues=1&invisible_time=10000")).await;
    for (text, key) in [("1", "a"), ("2", "b"), ("3", "c"), ("4", "b")] {
        send(&*broker, &subscription, Message::new(text).with_key(key)).await;
    }
    let mut source = broker.source(&subscription).await.unwrap();
    let [first, second, third, fourth] = <[_; 4]>::try_from(take(&mut source, 4).await).unwrap();
    assert_eq!(ack(third).await, Settled::Staged);
    assert_eq!(ack(first).await, Settled::Confirmed);
    drop(second);
    until("the later message is lost", Duration::from_secs(5), async || fourth.is_lost()).await;
    drop(fourth);
    // With a new message in the batch, the broker counts no redelivery.
    send(&*broker, &subscription, Message::new("5").with_key("b")).await;
    let redelivered = take(&mut source, 4).await;
    assert_eq!(Vec::from_iter(redelivered.iter().map(|it| body(&it.message))), ["2", "3", "4", "5"]);
    assert_ne!(redelivered[0].redelivered, Redelivered::No);
}

/// The subscription of another consumer of the same topic, with the defaults.
fn default_beside(other: &Subscription) -> Subscription {
    Subscription::new("shipping", &other.source).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn normal_topic_with_one_queue_keeps_the_order() {
    let broker = connect(&shared_url("queues=1")).await;
    let unordered = subscription().failures_in_database().unordered();
    broker.declare(&unordered).await.unwrap();
    let ordered = default_beside(&unordered);
    broker.declare(&ordered).await.unwrap();
    assert!(!findings(&*broker, &ordered).await.contains("Refuse"));
    assert_eq!(broker.source(&ordered).await.unwrap().capabilities().order, Order::PerKey);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_consumer_that_opts_out_of_order_finds_no_orderly_group() {
    let broker = connect(&shared_url("queues=2")).await;
    let unordered = subscription().failures_in_database().unordered();
    broker.declare(&unordered).await.unwrap();
    let refusal = broker.declare(&default_beside(&unordered)).await.unwrap_err().to_string();
    assert!(refusal.contains("must be FIFO") && refusal.contains("unordered = true"), "{refusal}");
    let opted_out = default_beside(&unordered).unordered();
    broker.declare(&opted_out).await.unwrap();
    // Only an orderly group settles up to a position.
    assert_eq!(broker.source(&opted_out).await.unwrap().capabilities().settlement, Settlement::Each);
}
