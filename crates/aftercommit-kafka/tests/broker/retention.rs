//! Records that the broker deleted before they were consumed are recorded, logged and counted.

use std::sync::Arc;

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::{Broker, Destination, Message, Subscription};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use test_support::losses::HeldRecorder;

use crate::logs;
use crate::support::{
    TIMEOUT, ack, clean_up, committed, config, consume, declared, operate_on, position, publish_to, send,
    take_one, until,
};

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
    let (broker, subscription) = declared(config().with_partitions(1).unwrap(), "retention").await;
    publish_to(&*broker, &subscription.source, 0, &["first"]).await;
    let mut source = broker.source(&subscription).await.unwrap();
    consume(&mut source, "first").await;
    source.close().await.unwrap();
    (broker, subscription)
}

async fn delete_before(subscription: &Subscription, offset: i64) {
    operate_on(&subscription.source, move |operator, name| operator.delete_records(name, 0, offset)).await;
}

async fn until_committed(subscription: &Subscription, offset: i64) {
    until("the offset is committed", TIMEOUT, async || committed(subscription).await[&0] == offset).await;
}

/// Publishes one record in each of a committed, an aborted and another committed transaction: six offsets.
fn transact(topic: &str) {
    let mut settings = ClientConfig::new();
    settings.set("bootstrap.servers", test_servers::services::kafka::bootstrap().unwrap());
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

fn loss(subscription: &Subscription, offsets: std::ops::Range<i64>) -> Loss {
    Loss::new(format!("partition 0 of {}", subscription.source), offsets)
}

#[tokio::test]
async fn position_passes_a_loss_only_after_it_is_recorded() {
    // With and without a remaining record.
    for end in [4, 5] {
        let (broker, subscription) = stopped_group().await;
        publish_to(&*broker, &subscription.source, 0, &["old"; 4]).await;
        delete_before(&subscription, end).await;
        let (metrics, recorder) =
            (PrometheusBuilder::new().build_recorder(), Arc::new(HeldRecorder::default()));
        let _recording = metrics::set_default_local_recorder(&metrics);
        let open = async || broker.source_with_recorder(&subscription, recorder.clone()).await.unwrap();
        let source = open().await;
        recorder.reported(1).await;
        source.close().await.unwrap();
        until("the call is cancelled", TIMEOUT, async || recorder.waiting() == 0).await;
        until_committed(&subscription, 1).await;

        recorder.release();
        let source = open().await;
        until_committed(&subscription, end).await;
        source.close().await.unwrap();

        publish_to(&*broker, &subscription.source, 0, &["new"]).await;
        let mut source = open().await;
        consume(&mut source, if end == 4 { "old" } else { "new" }).await;
        source.close().await.unwrap();
        assert_eq!(recorder.reported(0).await, vec![loss(&subscription, 1..end); 2]);
        assert_eq!(deleted(&metrics), end.abs_diff(1));
        clean_up(&subscription).await;
    }
}

/// The backlog exceeds the read-ahead, so the partition is paused before and after the deletion.
#[tokio::test]
async fn running_source_records_exactly_what_it_has_not_delivered() {
    let (broker, mut subscription) = stopped_group().await;
    (subscription.prefetch, subscription.memory_budget) = (Some(1), Some(1 << 20));
    let publisher = broker.publisher().await.unwrap();
    for _ in 1..100 {
        send(&*publisher, Destination::new(&subscription.source), Message::new(vec![b'x'; 100_000]))
            .await
            .unwrap();
    }
    let recorder = Arc::new(HeldRecorder::default());
    let mut source = broker.source_with_recorder(&subscription, recorder.clone()).await.unwrap();
    ack(take_one(&mut source).await).await.unwrap();
    delete_before(&subscription, 70).await;
    let mut next = 2;
    while next < 100 {
        let is_reported = async {
            let start = recorder.reported(1).await[0].offsets.start;
            if start != next {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            delivery = take_one(&mut source) => {
                assert_eq!(i64::from(position(&delivery).1), next);
                ack(delivery).await.unwrap();
                next += 1;
            }
            () = is_reported => {
                until_committed(&subscription, next).await;
                recorder.release();
                next = 70;
            }
        }
    }
    assert_eq!(Vec::from_iter(recorder.reported(0).await.iter().map(|loss| loss.offsets.end)), [70]);
    source.close().await.unwrap();
    clean_up(&subscription).await;
}

#[tokio::test]
async fn new_group_transactions_and_consumed_records_are_no_loss() {
    let (broker, subscription) = declared(config().with_partitions(1).unwrap(), "retention").await;
    publish_to(&*broker, &subscription.source, 0, &["before the group"; 2]).await;
    let recorder = Arc::new(HeldRecorder::default());
    for start in [2, 8] {
        delete_before(&subscription, start).await;
        let name = subscription.source.clone();
        tokio::task::spawn_blocking(move || transact(&name)).await.unwrap();
        let mut source = broker.source_with_recorder(&subscription, recorder.clone()).await.unwrap();
        consume(&mut source, "committed").await;
        consume(&mut source, "committed").await;
        until_committed(&subscription, start + 6).await;
        source.close().await.unwrap();
    }
    assert_eq!(recorder.reported(0).await, []);
    clean_up(&subscription).await;
}
