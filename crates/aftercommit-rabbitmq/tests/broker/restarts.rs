//! A graceful restart neither repeats an acknowledged message nor reorders the others.

use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::Message;

use crate::support::{Queue, ack, config, send, take, text};

/// Acknowledges `count` messages at once, just before the close, and returns their numbers.
async fn run(queue: &Queue, count: usize) -> Vec<usize> {
    let mut source = queue.source().await;
    let mut numbers = Vec::new();
    for delivery in take(&mut source, count).await {
        numbers.push(text(&delivery).parse().unwrap());
        ack(delivery).await.unwrap();
    }
    source.close().await.unwrap();
    numbers
}

#[tokio::test]
async fn restarts_with_a_backlog_repeat_and_reorder_nothing() {
    let queue = Queue::with(config().assume_no_delivery_limit(), "restarts", Some(100)).await;
    queue.publish(0..700).await;
    let mut handled = Vec::new();
    for _ in 0..10 {
        handled.extend(run(&queue, 70).await);
    }
    assert_eq!(handled, (0..700).collect::<Vec<_>>());
}

#[tokio::test]
async fn restarts_during_publishing_repeat_and_reorder_nothing() {
    let queue = Queue::with(config().assume_no_delivery_limit(), "arrivals", Some(300)).await;
    let done = AtomicBool::new(false);
    let publishing = async {
        let publisher = queue.publisher().await;
        for number in (0..).take_while(|_| !done.load(Ordering::Relaxed)) {
            send(&*publisher, queue.destination(), Message::new(format!("{number}"))).await.unwrap();
        }
    };
    let consuming = async {
        let mut handled = Vec::new();
        for _ in 0..6 {
            handled.extend(run(&queue, 50).await);
        }
        done.store(true, Ordering::Relaxed);
        handled
    };
    let ((), handled) = tokio::join!(publishing, consuming);
    assert_eq!(handled, (0..300).collect::<Vec<_>>());
}
