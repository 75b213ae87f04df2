//! Detecting the end of the dead-letter topic, and deleting settled records.

use std::sync::Arc;

use aftercommit_core::{Backlog, Broker, Message, Source, Subscription};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tokio::task::spawn_blocking;

use crate::logs;
use crate::support::{
    TIMEOUT, ack, body, clean_up, config, count, dead, declared, operate_on, send, take, take_one, unique,
    until,
};

struct Fixture {
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    topic: String,
}

impl Fixture {
    async fn with(bodies: &[&'static str]) -> Self {
        let (broker, subscription) = declared(config(), "backlog").await;
        let fixture = Self { broker, topic: dead(&subscription), subscription };
        fixture.publish(bodies).await;
        fixture
    }

    async fn publish(&self, bodies: &[&'static str]) {
        let publisher = self.broker.publisher().await.unwrap();
        for body in bodies {
            let to = self.broker.dead_letter(&self.subscription);
            send(&*publisher, to, Message::new(*body)).await.unwrap();
        }
    }

    async fn open(&self) -> Box<dyn Source> {
        self.broker.dead_letters(&self.subscription).await.unwrap()
    }

    /// A producer whose open transaction has written one record.
    async fn transaction(&self, body: &'static str) -> BaseProducer {
        let topic = self.topic.clone();
        let begin = move || {
            let mut client = ClientConfig::new();
            client.set("bootstrap.servers", test_servers::services::kafka::bootstrap().unwrap());
            let producer: BaseProducer = client.set("transactional.id", unique("backlog")).create().unwrap();
            producer.init_transactions(TIMEOUT).unwrap();
            producer.begin_transaction().unwrap();
            producer.send(BaseRecord::<(), _>::to(&topic).payload(body)).unwrap();
            producer.flush(TIMEOUT).unwrap();
            producer
        };
        spawn_blocking(begin).await.unwrap()
    }

    /// Markers are written after the end of a transaction is acknowledged.
    async fn until_offsets(&self, offsets: i64) {
        until("the dead letters", TIMEOUT, async || count(&self.topic).await >= offsets).await;
    }

    async fn finish(self, source: Box<dyn Source>) {
        source.close().await.unwrap();
        clean_up(&self.subscription).await;
    }
}

#[tokio::test]
async fn backlog_excludes_markers_aborted_records_and_later_dead_letters() {
    let fixture = Fixture::with(&["plain"]).await;
    fixture.transaction("committed").await.commit_transaction(TIMEOUT).unwrap();
    fixture.transaction("aborted").await.abort_transaction(TIMEOUT).unwrap();
    fixture.until_offsets(5).await;
    let mut source = fixture.open().await;
    let mut unsettled = Vec::new();
    for _ in 0..2 {
        assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining);
        unsettled.extend(take(&mut source, 1).await);
    }
    assert_eq!(unsettled.iter().map(body).collect::<Vec<_>>(), ["plain", "committed"]);
    fixture.publish(&["later"]).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    drop(unsettled);
    fixture.finish(source).await;
}

#[tokio::test]
async fn backlog_includes_dead_letters_behind_an_open_transaction() {
    let fixture = Fixture::with(&[]).await;
    let open = fixture.transaction("aborted").await;
    fixture.publish(&["behind"]).await;
    let mut source = fixture.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining);
    open.abort_transaction(TIMEOUT).unwrap();
    assert_eq!(body(&take(&mut source, 1).await[0]), "behind");
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    fixture.finish(source).await;
}

#[tokio::test]
async fn backlog_excludes_records_deleted_while_reading() {
    let fixture = Fixture::with(&["a", "b"]).await;
    let mut source = fixture.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining);
    operate_on(&fixture.topic, |operator, name| operator.delete_records(name, 0, 2)).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    fixture.finish(source).await;
}

#[tokio::test]
async fn deleting_the_group_redelivers_only_from_the_first_unsettled_record() {
    let fixture = Fixture::with(&["settled", "unsettled", "staged"]).await;
    let mut source = fixture.open().await;
    for delivery in take(&mut source, 3).await {
        if body(&delivery) != "unsettled" {
            ack(delivery).await.unwrap();
        }
    }
    source.close().await.unwrap();
    operate_on(&fixture.topic, |operator, name| operator.delete_group(name)).await;
    let mut source = fixture.open().await;
    assert_eq!(take(&mut source, 2).await.iter().map(body).collect::<Vec<_>>(), ["unsettled", "staged"]);
    fixture.finish(source).await;
}

#[tokio::test]
async fn reader_that_settles_nothing_deletes_nothing_and_logs_settled_records() {
    logs::capture();
    let fixture = Fixture::with(&["a", "b"]).await;
    operate_on(&fixture.topic, |operator, name| operator.commit(name, name, 0, 2)).await;
    let mut source = fixture.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained, "both are below the committed offset");
    source.close().await.unwrap();
    logs::wait_for(&[&fixture.topic, "still stored", "kafka-delete-records.sh", "\"offset\":2"]).await;
    assert_eq!(count(&fixture.topic).await, 2);
    clean_up(&fixture.subscription).await;
}

#[tokio::test]
async fn refused_deletion_is_logged_and_the_settlement_is_kept() {
    logs::capture();
    let fixture = Fixture::with(&["a"]).await;
    let mut source = fixture.open().await;
    ack(take_one(&mut source).await).await.unwrap();
    // Brokers refuse to delete records of a compacted topic.
    operate_on(&fixture.topic, |operator, name| {
        operator.configure_topic(name, &[("cleanup.policy", "compact")])
    })
    .await;
    source.close().await.unwrap();
    logs::wait_for(&[&fixture.topic, "Deleting them failed", "\"offset\":1"]).await;
    let mut source = fixture.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    fixture.finish(source).await;
}
