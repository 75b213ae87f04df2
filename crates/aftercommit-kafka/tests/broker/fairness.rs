//! A partition makes progress whatever the others hold: prefetch slots, the memory budget, or the read-ahead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use aftercommit_core::{Broker, Delivery, Destination, Message, Source, Subscription};
use futures_util::future::try_join_all;

use crate::support::{
    TIMEOUT, ack, broker, clean_up, config, operate, position, send, subscription, take, take_one, until,
};

const PREFETCH: u16 = 8;

struct Fixture {
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    source: Box<dyn Source>,
    /// The next offset of each partition.
    next: BTreeMap<u32, u32>,
    unsettled: Vec<Delivery>,
}

impl Fixture {
    async fn new(partitions: u32) -> Self {
        Self::with(partitions, false).await
    }

    async fn with(partitions: u32, orders_keyless: bool) -> Self {
        let broker = broker(config().with_partitions(partitions).unwrap()).await;
        let mut subscription = subscription("fair").with_prefetch(PREFETCH).unwrap();
        subscription.memory_budget = Some(1 << 20);
        subscription.orders_keyless = orders_keyless;
        broker.declare(&subscription).await.unwrap();
        let source = broker.source(&subscription).await.unwrap();
        Self { broker, subscription, source, next: BTreeMap::new(), unsettled: Vec::new() }
    }

    /// Publishes to each partition, with one key for each unless the consumer orders keyless messages.
    async fn publish(&self, partitions: Range<u32>, count: u32, bytes: usize) {
        let publisher = self.broker.publisher().await.unwrap();
        for partition in partitions.map(|partition| partition.to_string()) {
            let to = Destination::new(&self.subscription.source).with_routing_key(&partition);
            let mut message = Message::new(vec![0; bytes]);
            message.key = (!self.subscription.orders_keyless).then(|| partition.into());
            try_join_all((0..count).map(|_| send(&*publisher, to.clone(), message.clone()))).await.unwrap();
        }
    }

    /// Receives until each of `partitions` has delivered `count` records. Never settles those of `stalled`.
    async fn consume(&mut self, partitions: Range<u32>, count: u32, stalled: Range<u32>) {
        while partitions.clone().any(|partition| self.next.get(&partition) < Some(&count)) {
            let delivery = take_one(&mut self.source).await;
            let (partition, offset) = position(&delivery);
            assert_eq!(self.next.insert(partition, offset + 1).unwrap_or(0), offset, "partition {partition}");
            if stalled.contains(&partition) {
                self.unsettled.push(delivery);
            } else {
                tokio::spawn(ack(delivery));
            }
        }
    }

    /// Checks that the stalled partitions continue where they stopped.
    async fn finish(mut self, stalled: Range<u32>, count: u32) {
        try_join_all(self.unsettled.drain(..).map(ack)).await.unwrap();
        self.consume(stalled, count, 0..0).await;
        self.source.close().await.unwrap();
        clean_up(&self.subscription).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_that_fills_prefetch_and_read_ahead_blocks_no_other_partition() {
    let mut fixture = Fixture::new(3).await;
    fixture.publish(0..1, 400, 2000).await;
    fixture.consume(0..1, PREFETCH.into(), 0..1).await;
    fixture.publish(1..3, 400, 2000).await;
    fixture.consume(1..3, 400, 0..1).await;
    assert_eq!(fixture.unsettled.len(), usize::from(PREFETCH));
    fixture.finish(0..1, 400).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyless_records_that_fill_the_prefetch_block_no_other_partition() {
    let mut fixture = Fixture::with(2, true).await;
    fixture.publish(0..1, 40, 2000).await;
    fixture.consume(0..1, PREFETCH.into(), 0..1).await;
    fixture.publish(1..2, 40, 2000).await;
    fixture.consume(1..2, 40, 0..1).await;
    fixture.finish(0..1, 40).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_that_fills_the_memory_budget_blocks_no_other_partition() {
    let mut fixture = Fixture::new(4).await;
    fixture.publish(0..1, 3, 900_000).await;
    fixture.consume(0..1, 1, 0..1).await;
    fixture.publish(1..4, 4, 300_000).await;
    fixture.consume(1..4, 4, 0..1).await;
    assert_eq!(fixture.unsettled.len(), 1);
    fixture.finish(0..1, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_progresses_with_more_stalled_partitions_than_slots() {
    let mut fixture = Fixture::new(21).await;
    fixture.publish(0..20, 40, 2000).await;
    fixture.consume(0..20, 1, 0..20).await;
    fixture.publish(20..21, 200, 2000).await;
    fixture.consume(20..21, 200, 0..20).await;
    fixture.finish(0..20, 40).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_partition_progresses_while_a_key_fills_the_prefetch() {
    let mut fixture = Fixture::new(2).await;
    let mut other = fixture.broker.source(&fixture.subscription).await.unwrap();
    let group = format!("{}.tester", fixture.subscription.source);
    until("each member has a partition", TIMEOUT, async || {
        let group = group.clone();
        let members = operate(move |operator| operator.group(&group))
            .await
            .map(|group| group.members)
            .unwrap_or_default();
        members.len() == 2 && members.iter().all(|member| member.partitions.len() == 1)
    })
    .await;
    fixture.publish(0..2, 400, 2000).await;
    let (moved, _) = position(&take(&mut other, 1).await[0]);
    let stalled = 1 - moved..2 - moved;
    fixture.consume(stalled.clone(), PREFETCH.into(), stalled.clone()).await;
    other.close().await.unwrap();
    fixture.consume(moved..moved + 1, 400, stalled.clone()).await;
    fixture.finish(stalled, 400).await;
}
