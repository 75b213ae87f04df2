//! Cancellation of futures.

use std::collections::HashSet;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use aftercommit_core::{Message, Redelivered};
use tokio::time::timeout;

use crate::support::{Fixture, TIMEOUT, ack, body};

/// Polls a future this many times and drops it. Returns whether it completed.
async fn poll_at_most<T>(times: usize, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let mut count = 0;
    let done = poll_fn(|context| {
        count += 1;
        match future.as_mut().poll(context) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending if count >= times => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    });
    let done = done.await;
    // Lets its background task make progress.
    tokio::task::yield_now().await;
    done
}

#[tokio::test]
async fn cancelled_recv_loses_nothing_and_keeps_the_order() {
    const MESSAGES: usize = 60;
    let fixture = Fixture::with(|config| config.with_visibility(Duration::from_secs(3600)).unwrap()).await;
    for number in 0..MESSAGES {
        fixture.publish(Message::new(number.to_string())).await.unwrap();
    }
    let mut source = fixture.source().await;
    let (mut taken, mut cancelled) = (0, 0);
    for times in (1..=4).cycle() {
        let Some(batch) = poll_at_most(times, source.recv(1)).await else {
            cancelled += 1;
            continue;
        };
        for delivery in batch.unwrap() {
            assert_eq!(body(&delivery), taken.to_string().as_bytes());
            assert_eq!(delivery.redelivered, Redelivered::No);
            ack(delivery).await.unwrap();
            taken += 1;
        }
        if taken == MESSAGES {
            break;
        }
    }
    assert!(cancelled > 5, "only {cancelled} calls were cancelled");
    assert_eq!(fixture.total().await, 0);
}

#[tokio::test]
async fn cancelled_publish_is_stored_at_most_once_and_affects_no_other() {
    let fixture = Fixture::new().await;
    let (mut confirmed, mut cancelled) = (Vec::new(), 0);
    for number in 0..200 {
        match poll_at_most(1 + number % 4, fixture.publish(Message::new(number.to_string()))).await {
            Some(result) => {
                result.unwrap();
                confirmed.push(number.to_string());
            }
            None => cancelled += 1,
        }
    }
    assert!(cancelled > 5 && confirmed.len() > 5, "{cancelled} cancelled, {} confirmed", confirmed.len());
    let mut source = fixture.source().await;
    let mut stored = HashSet::new();
    while fixture.total().await > 0 {
        for delivery in source.recv(50).await.unwrap() {
            let text = String::from_utf8(body(&delivery).to_vec()).unwrap();
            assert!(stored.insert(text.clone()), "{text} was stored twice");
            ack(delivery).await.unwrap();
        }
    }
    assert!(confirmed.iter().all(|number| stored.contains(number)), "a confirmed publish is missing");
}

/// A cancelled settlement either takes effect or leads to a redelivery. Other messages are unaffected.
#[tokio::test]
async fn cancelled_ack_is_applied_or_redelivered() {
    let fixture = Fixture::new().await;
    for number in 0..100 {
        fixture.publish(Message::new(number.to_string())).await.unwrap();
    }
    let mut source = fixture.source().await;
    let mut times = (1..=4).cycle();
    let mut settled = HashSet::new();
    while fixture.total().await > 0 {
        let Ok(batch) = timeout(TIMEOUT, source.recv(10)).await else {
            panic!("{} messages remain but none is delivered", fixture.total().await);
        };
        for delivery in batch.unwrap() {
            let text = String::from_utf8(body(&delivery).to_vec()).unwrap();
            assert!(!settled.contains(&text), "{text} was redelivered after a confirmed ack");
            if let Some(result) = poll_at_most(times.next().unwrap(), ack(delivery)).await {
                result.unwrap();
                settled.insert(text);
            }
        }
    }
    assert!(settled.len() > 5, "only {} acks were confirmed", settled.len());
}
