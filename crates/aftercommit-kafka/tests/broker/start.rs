//! `Start::Latest` skips what precedes the group's first start, and nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Source, Subscription};
use aftercommit_kafka::{Config, Start};

use crate::support::{
    ack, body, clean_up, committed, config, declared, operate_on, publish_to, take, until_up,
};

fn latest() -> Config {
    config().with_start(Start::Latest).with_metadata_refresh(Duration::from_millis(500)).unwrap()
}

/// A topic with one old record in each partition.
async fn topic(partitions: u16) -> (Arc<dyn Broker>, Subscription) {
    let (broker, subscription) =
        declared(latest().with_partitions(partitions.into()).unwrap(), "latest").await;
    for partition in 0..partitions {
        publish_to(&*broker, &subscription.source, partition, &["old"]).await;
    }
    (broker, subscription)
}

async fn ready(broker: &dyn Broker, subscription: &Subscription) -> Box<dyn Source> {
    let source = broker.source(subscription).await.unwrap();
    until_up(&source.health()).await;
    source
}

/// Acknowledges the next deliveries and returns their bodies, sorted.
async fn consume(source: &mut Box<dyn Source>, count: usize) -> Vec<String> {
    let mut bodies = Vec::new();
    for delivery in take(source, count).await {
        bodies.push(body(&delivery));
        ack(delivery).await.unwrap();
    }
    bodies.sort();
    bodies
}

#[tokio::test]
async fn start_positions_are_committed_before_readiness_and_survive_a_restart() {
    let (broker, subscription) = topic(3).await;
    let source = ready(&*broker, &subscription).await;
    // Checked while the source runs, so a crash from here on loses nothing either.
    assert_eq!(committed(&subscription).await, BTreeMap::from([(0, 1), (1, 1), (2, 1)]));
    source.close().await.unwrap();
    for partition in 0..3 {
        publish_to(&*broker, &subscription.source, partition, &["new"]).await;
    }
    let mut source = broker.source(&subscription).await.unwrap();
    assert_eq!(consume(&mut source, 3).await, ["new"; 3]);
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test]
async fn partitions_added_later_are_read_from_their_beginning() {
    let (broker, subscription) = topic(1).await;
    ready(&*broker, &subscription).await.close().await.unwrap();
    let add = async |partition: u16| {
        operate_on(&subscription.source, move |operator, name| {
            operator.add_partitions(name, i32::from(partition) + 1)
        })
        .await;
        publish_to(&*broker, &subscription.source, partition, &["added"]).await;
    };
    add(1).await;
    let mut source = crate::support::broker(latest()).await.source(&subscription).await.unwrap();
    assert_eq!(consume(&mut source, 1).await, ["added"], "added while the group was stopped");
    add(2).await;
    assert_eq!(consume(&mut source, 1).await, ["added"], "added while the group was running");
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test]
async fn existing_commits_are_kept_and_other_partitions_start_at_the_end() {
    let (broker, subscription) = topic(2).await;
    operate_on(&subscription.source, |operator, name| operator.commit(&format!("{name}.tester"), name, 0, 0))
        .await;
    let mut source = ready(&*broker, &subscription).await;
    publish_to(&*broker, &subscription.source, 1, &["new"]).await;
    assert_eq!(consume(&mut source, 2).await, ["new", "old"]);
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test]
async fn offset_out_of_range_continues_at_the_oldest_record() {
    let (broker, subscription) = topic(1).await;
    ready(&*broker, &subscription).await.close().await.unwrap();
    publish_to(&*broker, &subscription.source, 0, &["deleted", "kept"]).await;
    operate_on(&subscription.source, |operator, name| operator.delete_records(name, 0, 2)).await;
    let mut source = broker.source(&subscription).await.unwrap();
    assert_eq!(consume(&mut source, 1).await, ["kept"]);
    source.close().await.unwrap();
    clean_up(&subscription).await;
}
