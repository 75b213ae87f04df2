//! Whether a source reports a message as possibly redelivered.

use std::time::{Duration, Instant};

use aftercommit_core::Redelivered::{No, Unknown, Yes};
use aftercommit_core::{Broker as _, Delivery, Message, Redelivered, Redelivery, Source};
use aftercommit_pulsar::{Pulsar, SubscriptionType};
use futures_util::future::join_all;

use crate::server::Way;
use crate::support::{KINDS, Topic, ack_all, all_within, many, number, numbers};

const QUIET: Duration = Duration::from_millis(700);

fn redelivery_flags(deliveries: &[Delivery]) -> Vec<Redelivered> {
    deliveries.iter().map(|delivery| delivery.redelivered).collect()
}

/// Ends the source as a crash would.
fn kill(way: &Way, source: Box<dyn Source>) {
    way.proxies()[0].refuse();
    way.proxies()[0].cut();
    drop(source);
}

/// On types that admit one consumer, waits until the broker has noticed that the crashed one is gone.
async fn opened(topic: &Topic, kind: SubscriptionType) -> Box<dyn Source> {
    topic.source_with_retries(topic.config().with_subscription_type(kind), 50).await
}

#[tokio::test]
async fn a_message_that_nobody_had_is_told_from_one_that_a_dead_member_may_have_had() {
    join_all(KINDS.map(check_redelivery_flags)).await;
}

async fn check_redelivery_flags(kind: SubscriptionType) {
    let topic = Topic::new("first", Some(2)).await;
    let way = topic.server.way().unwrap();
    topic.publish(0..10).await;
    let through = way.config().with_subscription_type(kind);
    let mut source = topic.source_with(through, 50).await;
    let mut out = many(&mut source, 10).await;
    topic.publish(10..20).await;
    out.extend(many(&mut source, 10).await);
    assert_eq!(redelivery_flags(&out), [No; 20], "{kind:?}");
    kill(&way, source);

    let mut source = opened(&topic, kind).await;
    let again = many(&mut source, 20).await;
    assert_eq!(redelivery_flags(&again), [Unknown; 20], "{kind:?}");
    topic.publish(20..30).await;
    let new = many(&mut source, 10).await;
    assert_eq!(redelivery_flags(&new), [No; 10], "{kind:?}");
    for result in ack_all(again.into_iter().chain(new).collect()).await {
        result.unwrap();
    }
    source.close().await.unwrap();

    // All was settled.
    topic.publish(30..40).await;
    let mut source = opened(&topic, kind).await;
    assert_eq!(redelivery_flags(&many(&mut source, 10).await), [No; 10], "{kind:?}");
}

#[tokio::test]
async fn of_a_batch_all_are_new_or_none_is() {
    let topic = Topic::new("first-batch", None).await;
    let way = topic.server.way().unwrap();
    topic.publish_batches(0..20, 10).await;
    let mut source = topic.source_with(way.config(), 50).await;
    assert_eq!(redelivery_flags(&many(&mut source, 20).await), [No; 20]);
    kill(&way, source);
    let mut source = topic.source(50).await;
    assert_eq!(redelivery_flags(&many(&mut source, 20).await), [Unknown; 20]);
}

/// Late messages are the only sign that the other consumer crashed.
#[tokio::test]
async fn what_another_member_had_that_died_is_suspected_where_newer_ones_came() {
    let topic = Topic::new("first-late", None).await;
    let way = topic.server.way().unwrap();
    let mut crashing = topic.source_with(way.config(), 1000).await;
    let mut survivor = topic.source(1000).await;
    let (mut lost, mut kept) = (Vec::new(), Vec::new());
    // The broker distributes them arbitrarily.
    for round in 0.. {
        topic.publish(round * 20..(round + 1) * 20).await;
        lost.extend(all_within(&mut crashing, QUIET).await);
        kept.extend(all_within(&mut survivor, QUIET).await);
        if numbers(&lost).first() < numbers(&kept).last() && !lost.is_empty() {
            break;
        }
    }
    let newest = numbers(&kept).last().copied().unwrap();
    kill(&way, crashing);
    for again in many(&mut survivor, lost.len()).await {
        assert!(number(&again) > newest || again.redelivered == Unknown, "{}", number(&again));
    }
}

/// The broker forgets what it has sent, but this client remembers.
#[tokio::test]
async fn what_was_out_is_known_also_where_the_topic_is_moved() {
    let topic = Topic::new("first-moved", None).await;
    topic.publish(0..10).await;
    let mut source = topic.source(50).await;
    let mut out = many(&mut source, 10).await;
    out.remove(0).give_back(Redelivery::Now).await.unwrap();
    assert_eq!(redelivery_flags(&many(&mut source, 1).await), [Yes]);
    for _ in 0..2 {
        topic.operate(|operator, name| operator.unload(name)).await;
        assert_eq!(redelivery_flags(&many(&mut source, 10).await), [Unknown; 10]);
    }
    topic.publish(10..15).await;
    assert_eq!(redelivery_flags(&many(&mut source, 5).await), [No; 5]);
}

/// Delayed messages arrive after newer ones, which is no reason to suspect them.
#[tokio::test]
async fn what_waited_for_its_time_is_new_also_where_nobody_was_there_meanwhile() {
    let topic = Topic::new("first-delayed", None).await;
    let broker = Pulsar::connect(topic.config()).await.unwrap();
    let (subscription, publisher) = (topic.subscription(50), broker.publisher().await.unwrap());
    let again = async |after: u64| {
        for _ in 0..5 {
            let message = Message::new(after.to_string());
            let outgoing = broker.again(&subscription, message, Duration::from_secs(after)).unwrap();
            publisher.publish(outgoing).await.unwrap();
        }
    };
    let mut source = topic.source(50).await;
    let began = Instant::now();
    again(20).await;
    again(4).await;
    again(0).await;
    let out = many(&mut source, 10).await;
    assert_eq!(redelivery_flags(&out), [No; 10]);
    source.close().await.unwrap();
    drop(out);
    let mut source = topic.source(50).await;
    // On a busy machine all of them are due by now, within the tolerance of the broker and the clocks.
    let is_late = began.elapsed() >= Duration::from_secs(18);
    // The ten that were delivered before, but not the others that the broker had also read.
    for again in many(&mut source, 15).await {
        let expected = if number(&again) == 20 { No } else { Unknown };
        assert!(again.redelivered == expected || expected == No && is_late, "delay {} s", number(&again));
    }
}
