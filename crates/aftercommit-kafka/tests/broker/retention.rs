//! Records that the broker deleted before they were consumed are logged and counted.

use std::sync::Arc;

use aftercommit_core::{Broker, Subscription};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use crate::logs;
use crate::support::{TIMEOUT, broker, clean_up, config, consume, operate, publish_to, subscription, until};

/// The sum of `aftercommit_deleted_unread_total`.
fn deleted(recorder: &PrometheusRecorder) -> u64 {
    let text = recorder.handle().render();
    let samples = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let count = |sample: &str| {
        assert!(sample.starts_with("aftercommit_deleted_unread_total{"), "{sample}");
        sample.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()
    };
    samples.map(count).sum()
}

/// A group that has committed offset 1 and is stopped.
async fn stopped_group() -> (Arc<dyn Broker>, Subscription) {
    logs::capture();
    let (broker, subscription) =
        (broker(config().with_partitions(1).unwrap()).await, subscription("retention"));
    broker.declare(&subscription).await.unwrap();
    publish_to(&*broker, &subscription.source, 0, &["first"]).await;
    let mut source = broker.source(&subscription).await.unwrap();
    consume(&mut source, "first").await;
    source.close().await.unwrap();
    (broker, subscription)
}

async fn delete_before(subscription: &Subscription, offset: i64) {
    let name = subscription.source.clone();
    operate(move |operator| operator.delete_records(&name, 0, offset)).await;
}

async fn until_committed(subscription: &Subscription, offset: i64) {
    let is_committed = async || {
        let name = subscription.source.clone();
        operate(move |operator| operator.committed(&format!("{name}.tester"), &name)).await[&0] == offset
    };
    until("the offset is committed", is_committed).await;
}

/// Publishes one record in each of a committed, an aborted and another committed transaction: six offsets.
fn transact(topic: &str) {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", xtask::services::kafka::bootstrap().unwrap());
    let producer: BaseProducer = settings.set("transactional.id", topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    for body in ["committed", "aborted", "committed"] {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<(), _>::to(topic).payload(body)).unwrap();
        producer.flush(TIMEOUT).unwrap();
        match body {
            "aborted" => producer.abort_transaction(TIMEOUT).unwrap(),
            _ => producer.commit_transaction(TIMEOUT).unwrap(),
        }
    }
}

#[tokio::test]
async fn deleted_records_are_counted_and_transaction_gaps_are_not() {
    let (broker, subscription) = stopped_group().await;
    publish_to(&*broker, &subscription.source, 0, &["deleted"; 9]).await;
    let name = subscription.source.clone();
    tokio::task::spawn_blocking(move || transact(&name)).await.unwrap();
    delete_before(&subscription, 10).await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let mut source = broker.source(&subscription).await.unwrap();
    consume(&mut source, "committed").await;
    consume(&mut source, "committed").await;
    logs::wait_for(&[&subscription.source, "before they were consumed", "first=1 last=9 count=9"]).await;
    // The statistics that advance the commit past the last marker also drive the check for deleted records.
    until_committed(&subscription, 16).await;
    source.close().await.unwrap();
    assert_eq!(deleted(&recorder), 9);
    clean_up(&subscription).await;
}

#[tokio::test]
async fn emptied_partition_is_counted_without_a_new_record_and_only_once() {
    let (broker, subscription) = stopped_group().await;
    publish_to(&*broker, &subscription.source, 0, &["deleted"; 4]).await;
    delete_before(&subscription, 5).await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let mut source = broker.source(&subscription).await.unwrap();
    until_committed(&subscription, 5).await;
    publish_to(&*broker, &subscription.source, 0, &["next"]).await;
    consume(&mut source, "next").await;
    source.close().await.unwrap();
    assert_eq!(deleted(&recorder), 4);
    clean_up(&subscription).await;
}
