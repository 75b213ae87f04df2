use std::time::{Duration, Instant};

use aftercommit_core::{Delay, Redelivered, Redelivery, SettleError, Settled, Subscription};
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use serde_json::json;

use crate::support::{Queue, ack, assert_no_delivery, config, take, take_one, text};

#[tokio::test]
async fn concurrent_acknowledgements_leave_the_deliveries_between_them() {
    for queue in [Queue::new("groups").await, Queue::classic("groups").await] {
        queue.publish(1..=10).await;
        let mut source = queue.source().await;
        let mut deliveries = Vec::from_iter(take(&mut source, 10).await.into_iter().map(Some));
        // The second group completes a run whose last tag the broker no longer knows.
        for group in [&[3, 4][..], &[2, 1], &[9, 5, 6, 8]] {
            let acks = group.iter().map(|tag| ack(deliveries[tag - 1].take().unwrap()));
            assert_eq!(try_join_all(acks).await.unwrap(), vec![Settled::Sent; group.len()]);
        }
        source.close().await.unwrap();
        assert!(deliveries.iter().flatten().all(aftercommit_core::Delivery::is_lost));
        let mut source = queue.source().await;
        assert_eq!(Vec::from_iter(take(&mut source, 2).await.iter().map(text)), ["7", "10"]);
        assert_no_delivery(&mut source).await;
    }
}

#[tokio::test]
async fn dropping_a_source_redelivers_its_unsettled_messages() {
    let queue = Queue::new("dropped").await;
    queue.publish([1]).await;
    let mut source = queue.source().await;
    drop(take_one(&mut source).await);
    drop(source);
    let delivery = take_one(&mut queue.source().await).await;
    assert_eq!(delivery.redelivered, Redelivered::Yes);
}

#[tokio::test]
async fn immediate_release_redelivers_at_once_outside_the_delivery_limit() {
    let arguments = json!({ "x-queue-type": "quorum", "x-delivery-limit": 2 });
    let queue = Queue::existing(config(), &arguments, 200).await;
    queue.publish([1]).await;
    let mut source = queue.source().await;
    let mut delivery = take_one(&mut source).await;
    assert_eq!(delivery.redelivered, Redelivered::No);
    for round in 0..10 {
        assert_eq!(delivery.release(Redelivery::Now).await.unwrap(), Settled::Staged);
        // A redelivery that depended on a timer or on the broker could not be ready at the first poll.
        let batch = source.recv(1).now_or_never().expect("the redelivery should be ready without waiting");
        delivery = batch.unwrap().into_vec().remove(0);
        assert_eq!(delivery.redelivered, Redelivered::Yes, "round {round}");
    }
    ack(delivery).await.unwrap();
    source.close().await.unwrap();
    assert_no_delivery(&mut queue.source().await).await;
}

#[tokio::test]
async fn delayed_release_waits_without_blocking_other_messages() {
    let queue = Queue::new("later").await;
    queue.publish(1..=2).await;
    let mut source = queue.source().await;
    let delay = Duration::from_secs(5);
    let mut both = take(&mut source, 2).await;
    let started = Instant::now();
    both.remove(0).release(Redelivery::After(delay)).await.unwrap();
    // Held in the client like the first, so that only the delay decides their order.
    both.remove(0).release(Redelivery::Now).await.unwrap();
    let second = take_one(&mut source).await;
    assert_eq!(text(&second), "2");
    let first = take_one(&mut source).await;
    assert_eq!(text(&first), "1");
    assert!(started.elapsed() >= delay);
}

#[tokio::test]
async fn delay_above_the_longest_hold_is_refused() {
    let longest = Duration::from_secs(60);
    let queue = Queue::with(config().with_longest_hold(longest).unwrap(), "longest", None).await;
    queue.publish([1]).await;
    let mut source = queue.source().await;
    assert_eq!(source.capabilities().delay, Delay::Held { longest });
    let late = Redelivery::After(longest + Duration::from_millis(1));
    let error = take_one(&mut source).await.release(late).await.unwrap_err();
    assert!(matches!(error, SettleError::Unsupported { .. }), "{error:?}");
}

#[tokio::test]
async fn cancelled_recv_loses_no_delivery() {
    let queue = Queue::new("cancelled").await;
    let mut source = queue.source().await;
    let publishing = async {
        queue.publish(1..=50).await;
    };
    tokio::pin!(publishing);
    let mut published = false;
    let mut seen = Vec::new();
    while seen.len() < 50 {
        tokio::select! {
            biased;
            () = &mut publishing, if !published => published = true,
            batch = source.recv(1) => {
                for delivery in batch.unwrap() {
                    seen.push(text(&delivery));
                    ack(delivery).await.unwrap();
                }
            }
            () = tokio::time::sleep(Duration::from_micros(300)) => {}
        }
    }
    assert_eq!(seen, (1..=50).map(|body| body.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
async fn missing_queue_is_a_permanent_error_that_names_it() {
    let queue = Queue::new("present").await;
    let missing = Subscription::new("tester", "test.not.there").unwrap().failures_at_broker();
    let error = queue.broker.source(&missing).await.err().unwrap();
    assert!(error.to_string().contains("test.not.there"), "{error}");
    assert!(!error.is_retryable());
}
