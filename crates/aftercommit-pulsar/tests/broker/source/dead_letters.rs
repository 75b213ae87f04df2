//! The broker determines where the dead-letter topic ends.

use aftercommit_core::{Backlog, Broker as _, Message, Outgoing, Redelivery};
use aftercommit_pulsar::Pulsar;
use serde_json::json;

use crate::support::{Topic, ack_all, numbers, take, with_timeout};

/// A topic with this many dead letters, which are retained after they are acknowledged.
async fn with_dead_letters(label: &str, count: usize) -> (Topic, Pulsar) {
    let topic = Topic::new(label, None).await;
    let (broker, subscription) = (Pulsar::connect(topic.config()).await.unwrap(), topic.subscription(50));
    broker.declare(&subscription).await.unwrap();
    let to = broker.dead_letter(&subscription);
    let (dead, retention) = (to.name.clone(), json!({"retentionTimeInMinutes": -1, "retentionSizeInMB": -1}));
    topic.operate(move |operator, _| operator.set_on_topic(&dead, "retention", &retention)).await;
    let publisher = broker.publisher().await.unwrap();
    for number in 0..count {
        let dead_letter = Outgoing::new(to.clone(), Message::new(number.to_string()));
        with_timeout(publisher.publish(dead_letter)).await.unwrap();
    }
    (topic, broker)
}

#[tokio::test]
async fn backlog_includes_undelivered_dead_letters() {
    let (topic, broker) = with_dead_letters("remaining", 3).await;
    let mut holder = broker.dead_letters(&topic.subscription(50)).await.unwrap();
    let _held = take(&mut holder, 3).await;
    let subscription = topic.subscription(50);
    let mut opening = broker.dead_letters(&subscription);
    let early = tokio::time::timeout(std::time::Duration::from_secs(1), &mut opening).await;
    assert!(early.is_err(), "a second reader did not wait for the first");
    holder.close().await.unwrap();
    let mut dead_letters = opening.await.unwrap();
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Remaining);
    let mut read = take(&mut dead_letters, 2).await;
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Remaining);
    read.extend(take(&mut dead_letters, 1).await);
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Drained);
    read.remove(0).release(Redelivery::Now).await.unwrap();
    ack_all(read).await;
    assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Drained);
}

#[tokio::test]
async fn only_discarded_dead_letters_are_removed() {
    let (topic, broker) = with_dead_letters("discarded", 6).await;
    let subscription = topic.subscription(50);
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    let mut kept = take(&mut dead_letters, 6).await;
    // The newest are discarded, so the last stored entry never arrives again.
    ack_all(kept.split_off(3)).await;
    dead_letters.close().await.unwrap();
    let dead = broker.dead_letter(&subscription).name;
    topic.operate(move |operator, _| operator.unload(&dead)).await;
    for _ in 0..3 {
        broker.declare(&subscription).await.unwrap();
        let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
        assert_eq!(numbers(&take(&mut dead_letters, 3).await), numbers(&kept));
        assert_eq!(dead_letters.backlog().await.unwrap(), Backlog::Drained);
        dead_letters.close().await.unwrap();
    }
}
