//! Detecting the end of the dead-letter topic, and deleting settled records.

use std::sync::Arc;

use aftercommit_core::{Backlog, Broker, Message, Source, Subscription};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tokio::task::spawn_blocking;

use crate::logged::{listen, wait_for};
use crate::support::{
    PATIENCE, ack, body, broker, clean_up, config, count, dead, operate, send, subscription, take, unique,
};

struct Letters {
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    topic: String,
}

impl Letters {
    async fn with(bodies: &[&'static str]) -> Self {
        let (broker, subscription) = (broker(config()).await, subscription("letters"));
        broker.declare(&subscription).await.unwrap();
        let letters = Self { broker, topic: dead(&subscription), subscription };
        letters.park(bodies).await;
        letters
    }

    async fn park(&self, bodies: &[&'static str]) {
        let publisher = self.broker.publisher().await.unwrap();
        for body in bodies {
            send(&*publisher, self.broker.dead_letter(&self.subscription), Message::new(*body))
                .await
                .unwrap();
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
            client.set("bootstrap.servers", xtask::services::kafka::bootstrap().unwrap());
            let producer: BaseProducer = client.set("transactional.id", unique("letters")).create().unwrap();
            producer.init_transactions(PATIENCE).unwrap();
            producer.begin_transaction().unwrap();
            producer.send(BaseRecord::<(), _>::to(&topic).payload(body)).unwrap();
            producer.flush(PATIENCE).unwrap();
            producer
        };
        spawn_blocking(begin).await.unwrap()
    }

    /// Markers are written after the end of a transaction is acknowledged.
    async fn until_offsets(&self, offsets: i64) {
        let written = async { while count(&self.topic).await < offsets {} };
        tokio::time::timeout(PATIENCE, written).await.unwrap();
    }

    async fn end(self, source: Box<dyn Source>) {
        source.close().await.unwrap();
        clean_up(&self.subscription).await;
    }
}

#[tokio::test]
async fn transaction_markers_aborted_records_and_later_letters_are_no_backlog() {
    let letters = Letters::with(&["plain"]).await;
    letters.transaction("committed").await.commit_transaction(PATIENCE).unwrap();
    letters.transaction("aborted").await.abort_transaction(PATIENCE).unwrap();
    letters.until_offsets(5).await;
    let mut source = letters.open().await;
    let mut unsettled = Vec::new();
    for _ in 0..2 {
        assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining);
        unsettled.extend(take(&mut source, 1).await);
    }
    assert_eq!(unsettled.iter().map(body).collect::<Vec<_>>(), ["plain", "committed"]);
    letters.park(&["later"]).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    drop(unsettled);
    letters.end(source).await;
}

#[tokio::test]
async fn letters_behind_an_open_transaction_remain() {
    let letters = Letters::with(&[]).await;
    let open = letters.transaction("aborted").await;
    letters.park(&["behind"]).await;
    let mut source = letters.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining);
    open.abort_transaction(PATIENCE).unwrap();
    assert_eq!(body(&take(&mut source, 1).await[0]), "behind");
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    letters.end(source).await;
}

#[tokio::test]
async fn records_deleted_during_the_reading_are_no_backlog() {
    let letters = Letters::with(&["a", "b"]).await;
    let mut source = letters.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Remaining);
    let topic = letters.topic.clone();
    operate(move |operator| operator.delete_records(&topic, 0, 2)).await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    letters.end(source).await;
}

#[tokio::test]
async fn settled_letters_stay_gone_when_the_group_is_deleted_and_unsettled_ones_stay() {
    let letters = Letters::with(&["settled", "unsettled", "staged"]).await;
    let mut source = letters.open().await;
    for delivery in take(&mut source, 3).await {
        if body(&delivery) != "unsettled" {
            ack(delivery).await.unwrap();
        }
    }
    source.close().await.unwrap();
    let group = letters.topic.clone();
    operate(move |operator| operator.delete_group(&group)).await;
    let mut source = letters.open().await;
    assert_eq!(take(&mut source, 2).await.iter().map(body).collect::<Vec<_>>(), ["unsettled", "staged"]);
    letters.end(source).await;
}

#[tokio::test]
async fn a_reading_that_settles_nothing_deletes_nothing_and_warns_of_settled_records() {
    listen();
    let letters = Letters::with(&["a", "b"]).await;
    let topic = letters.topic.clone();
    operate(move |operator| operator.commit(&topic, &topic, 0, 2)).await;
    let mut source = letters.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained, "both are below the committed offset");
    source.close().await.unwrap();
    wait_for(&[&letters.topic, "still stored", "kafka-delete-records.sh", "\"offset\":2"]).await;
    assert_eq!(count(&letters.topic).await, 2);
    clean_up(&letters.subscription).await;
}

#[tokio::test]
async fn a_refused_deletion_is_a_warning_and_the_settlement_stands() {
    listen();
    let letters = Letters::with(&["a"]).await;
    let mut source = letters.open().await;
    ack(take(&mut source, 1).await.remove(0)).await.unwrap();
    // Brokers refuse to delete records of a compacted topic.
    let topic = letters.topic.clone();
    operate(move |operator| operator.configure_topic(&topic, &[("cleanup.policy", "compact")])).await;
    source.close().await.unwrap();
    wait_for(&[&letters.topic, "Deleting them failed", "\"offset\":1"]).await;
    let mut source = letters.open().await;
    assert_eq!(source.backlog().await.unwrap(), Backlog::Drained);
    letters.end(source).await;
}
