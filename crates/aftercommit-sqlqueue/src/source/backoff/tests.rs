use aftercommit_core::{Broker as _, Destination, Message, Outgoing, Redelivery, Source, Subscription};
use tokio::time::Instant;

use super::*;
use crate::{Config, SqlQueue};

const HOUR: Duration = Duration::from_secs(3600);

fn backoff() -> (watch::Sender<u64>, PollBackoff) {
    let changes = watch::Sender::new(0);
    let backoff = PollBackoff::new(changes.subscribe());
    (changes, backoff)
}

/// Returns how long one wait takes, in virtual time.
async fn waited(backoff: &mut PollBackoff, longest: Duration) -> Duration {
    let start = Instant::now();
    backoff.begin_poll();
    backoff.wait(longest).await;
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_up_to_the_maximum_and_resets() {
    let (_changes, mut backoff) = backoff();
    let longest = Duration::from_millis(250);
    let mut found = Vec::new();
    for _ in 0..6 {
        found.push(waited(&mut backoff, longest).await);
    }
    assert_eq!(found, [20, 40, 80, 160, 250, 250].map(Duration::from_millis));
    backoff.found();
    assert_eq!(waited(&mut backoff, longest).await, FIRST);
}

#[tokio::test(start_paused = true)]
async fn change_ends_the_backoff_immediately() {
    let (changes, mut backoff) = backoff();
    backoff.next = HOUR;
    let start = Instant::now();
    backoff.begin_poll();
    let change = async {
        tokio::time::sleep(FIRST).await;
        changes.send_modify(|count| *count += 1);
    };
    tokio::join!(backoff.wait(HOUR), change);
    assert_eq!(start.elapsed(), FIRST);
}

#[tokio::test(start_paused = true)]
async fn change_between_poll_and_wait_is_not_missed() {
    let (changes, mut backoff) = backoff();
    backoff.next = HOUR;
    let start = Instant::now();
    backoff.begin_poll();
    changes.send_modify(|count| *count += 1);
    backoff.wait(HOUR).await;
    assert_eq!(start.elapsed(), Duration::ZERO);
}

async fn take(source: &mut Box<dyn Source>) -> aftercommit_core::Delivery {
    source.recv(1).await.unwrap().into_iter().next().unwrap()
}

/// Covers each operation that can make a message visible.
#[tokio::test]
async fn operations_that_make_a_message_visible_signal_a_change() {
    let folder = tempfile::tempdir().unwrap();
    let queue = SqlQueue::connect(Config::at(folder.path().join("queue.db")).unwrap()).await.unwrap();
    let mut changes = queue.file().changes();
    let mut changed = |what: &str| {
        assert!(changes.has_changed().unwrap(), "{what} signalled no change");
        changes.mark_unchanged();
    };
    let subscription = Subscription::new("billing", "orders").unwrap();
    queue.declare(&subscription).await.unwrap();
    changed("a declaration");
    let to = Destination::new("").with_routing_key("orders");
    queue.publisher().await.unwrap().publish(Outgoing::new(to, Message::new("x"))).await.unwrap();
    changed("a publish");
    let mut source = queue.source(&subscription).await.unwrap();
    take(&mut source).await.release(Redelivery::Now).await.unwrap();
    changed("a release");
    let _unsettled = take(&mut source).await;
    source.close().await.unwrap();
    changed("a close");
}
