//! Messages that a source has, but that its consumer cannot receive.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aftercommit::admin::status::{Kind, Severity};
use aftercommit_core::{Destination, HeaderValue};
use aftercommit_end_to_end::products::{self, Product, kafka_operator};
use aftercommit_end_to_end::until::{TIMEOUT, until};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use super::fixture::{Shop, order};

on_each_broker!(messages_that_cannot_be_received_cause_no_critical_finding);

/// Returns a producer whose transaction has written 50 records.
fn open_transaction(topic: &str) -> BaseProducer {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", test_servers::services::kafka::bootstrap().unwrap());
    config.set("transactional.id", topic).set("transaction.timeout.ms", "600000");
    let producer: BaseProducer = config.create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    for _ in 0..50 {
        producer.send(BaseRecord::<(), _>::to(topic).payload("{}")).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
    producer
}

/// Aborted on Kafka, delayed on Pulsar, and of another tag on RocketMQ. RabbitMQ cannot show the case: a queue has only messages that
/// its consumers can receive, so these go to another queue.
async fn publish_unreceivable(shop: &Shop) {
    let mut messages = Vec::from_iter((100..150).map(order));
    let mut destination = shop.destination();
    match shop.product {
        Product::Kafka => return open_transaction(&shop.topic).abort_transaction(TIMEOUT).unwrap(),
        Product::Pulsar => {
            let due = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + Duration::from_hours(1);
            for message in &mut messages {
                message.native.set("deliver_at_time", HeaderValue::I64(due.as_millis().try_into().unwrap()));
            }
        }
        Product::RocketMq => destination = destination.with_routing_key("other"),
        _ => {
            let other = shop.subscription_of("audit");
            shop.declare(&other).await;
            destination = Destination::new("").with_routing_key(other.source);
        }
    }
    products::publish(&*shop.broker().await.publisher().await.unwrap(), &destination, messages).await;
}

/// They are published between two deployments, so the new instance has had no delivery.
async fn messages_that_cannot_be_received_cause_no_critical_finding(product: Product) {
    let filter = if product == Product::RocketMq { "&tags=placed" } else { "" };
    let shop = Shop::at(product, product.url("") + filter).await;
    let instance = shop.start().await;
    shop.publish(0..10).await;
    shop.expect(0..10).await;
    instance.stop().await;
    publish_unreceivable(&shop).await;

    let instance = shop.start_checking_every(Duration::from_secs(1)).await;
    let broker = shop.broker().await;
    until("no lag, or a finding that it is uncertain", 2 * TIMEOUT, || async {
        let lag = broker.lag(&shop.subscription()).await.unwrap();
        let mut findings = shop.findings().await;
        // The instance may still be joining its group.
        findings.retain(|it| it.kind != Kind::NotReady);
        assert!(findings.iter().all(|it| it.severity() != Severity::Critical), "{findings:?}");
        let is_uncertain = findings.iter().any(|it| it.kind == Kind::ConsumerStalled && !it.is_certain);
        (lag == Some(0) || is_uncertain).then_some(()).ok_or(format!("a lag of {lag:?}"))
    })
    .await;
    shop.publish(10..20).await;
    shop.expect(0..20).await;
    instance.stop().await;
    shop.database.drop_schema().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_that_may_have_been_aborted_are_a_warning() {
    let shop = Shop::new(Product::Kafka).await;
    let instance = shop.start().await;
    shop.publish(0..10).await;
    shop.expect(0..10).await;
    instance.stop().await;
    publish_unreceivable(&shop).await;
    kafka_operator().delete_records(&shop.topic, 0, 60).unwrap();
    shop.publish(10..20).await;

    let instance = shop.start().await;
    shop.expect(0..20).await;
    let findings = shop.findings().await;
    let loss = findings.iter().find(|it| it.kind == Kind::MessagesDeletedUnread).unwrap();
    assert_eq!(loss.severity(), Severity::Warning);
    assert!(loss.what.contains("lost up to 50 messages") && loss.what.contains("cannot tell"), "{loss:?}");
    instance.stop().await;
    shop.database.drop_schema().await;
}
