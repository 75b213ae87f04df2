//! Partitions are paused, and their records dropped and fetched again, to stay within the memory budget.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use aftercommit_core::{Broker, Delivery, Destination, Message, Source, Subscription};
use futures_util::future::try_join_all;

use crate::support::{
    TIMEOUT, ack, broker, clean_up, committed, config, position, send, subscription, take, until,
};

const RECORDS: u32 = 400;

/// Each partition holds more than the whole read-ahead.
async fn with_backlog(partitions: u32) -> (Arc<dyn Broker>, Subscription) {
    let broker = broker(config().with_partitions(partitions).unwrap().with_run_ahead(20).unwrap()).await;
    let mut subscription = subscription("ahead").with_prefetch(20).unwrap();
    subscription.memory_budget = Some(1 << 20);
    broker.declare(&subscription).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    for partition in 0..partitions {
        let to = Destination::new(&subscription.source).with_routing_key(partition.to_string());
        try_join_all((0..RECORDS).map(|_| send(&*publisher, to.clone(), Message::new(vec![0; 2000]))))
            .await
            .unwrap();
    }
    (broker, subscription)
}

type Offsets = BTreeMap<u32, Vec<u32>>;

fn all_offsets(partitions: Range<u32>) -> Offsets {
    partitions.map(|partition| (partition, (0..RECORDS).collect())).collect()
}

/// Receives until `is_done`. Acknowledges all but the deliveries that `keep` selects, and returns those.
async fn consume(
    source: &mut Box<dyn Source>,
    seen: &mut Offsets,
    keep: impl Fn((u32, u32)) -> bool,
    is_done: impl Fn(&Offsets) -> bool,
) -> Vec<Delivery> {
    let mut kept = Vec::new();
    while !is_done(seen) {
        for delivery in take(source, 1).await {
            let (partition, offset) = position(&delivery);
            seen.entry(partition).or_default().push(offset);
            if keep((partition, offset)) {
                kept.push(delivery);
            } else {
                tokio::spawn(ack(delivery));
            }
        }
    }
    kept
}

fn have_ended(partitions: Range<u32>) -> impl Fn(&Offsets) -> bool {
    move |seen| {
        partitions
            .clone()
            .all(|partition| seen.get(&partition).and_then(|offsets| offsets.last()) == Some(&(RECORDS - 1)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_partitions_block_no_others_and_records_arrive_once_in_order() {
    let (broker, subscription) = with_backlog(10).await;
    let (mut source, mut seen) = (broker.source(&subscription).await.unwrap(), Offsets::new());

    let kept = consume(
        &mut source,
        &mut seen,
        |(partition, offset)| partition < 5 && offset == 0,
        |seen| seen.len() == 10 && have_ended(5..10)(seen),
    )
    .await;
    until("the others are committed", TIMEOUT, async || {
        committed(&subscription).await.values().filter(|offset| **offset == 400).count() == 5
    })
    .await;
    assert!(committed(&subscription).await.range(..5).all(|(_, offset)| *offset == 0));

    kept.into_iter().for_each(|delivery| drop(tokio::spawn(ack(delivery))));
    consume(&mut source, &mut seen, |_| false, have_ended(0..10)).await;
    assert_eq!(seen, all_offsets(0..10));
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_partitions_resume_after_they_are_reassigned() {
    let (broker, subscription) = with_backlog(6).await;
    let (mut first, mut seen) = (broker.source(&subscription).await.unwrap(), Offsets::new());
    consume(&mut first, &mut seen, |_| false, |seen| !seen.is_empty()).await;

    let mut second = broker.source(&subscription).await.unwrap();
    drop(take(&mut second, 1).await);
    second.close().await.unwrap();

    consume(&mut first, &mut seen, |_| false, have_ended(0..6)).await;
    for offsets in seen.values_mut() {
        offsets.sort_unstable();
        offsets.dedup();
    }
    assert_eq!(seen, all_offsets(0..6), "no commit may pass a record that was dropped");
    first.close().await.unwrap();
    clean_up(&subscription).await;
}
