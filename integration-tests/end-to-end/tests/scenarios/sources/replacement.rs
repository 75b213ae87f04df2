//! Sources that are deleted, or deleted and created again. Each new source gets more messages than the old one had, so that the old
//! position would be valid in it.

use std::time::Duration;

use aftercommit::admin::status::Kind;
use aftercommit_core::Severity;
use aftercommit_end_to_end::node;
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_eq, until_true};
use aftercommit_outbox::{Event, OutboxStore as _};
use futures_util::future::join_all;
use test_servers::services;

use super::fixture::{Shop, order};
use crate::instance::Instance;
use crate::ordered::managed_rabbitmq_url;

on_each_broker!(
    deleted_source_is_reported_and_declared_again,
    source_deleted_between_runs_is_reported,
    source_replaced_between_runs_is_read_from_its_start,
    source_replaced_between_checks_is_read_from_its_start,
    broker_restart_is_no_deletion,
);

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

async fn handle_first_orders(shop: &Shop) {
    shop.publish(0..10).await;
    shop.expect(0..10).await;
    shop.until_no_lag().await;
}

async fn until_usable(shop: &Shop) {
    until("the source exists", TIMEOUT, || async {
        let findings = shop.broker().await.check(&shop.subscription()).await.map_err(|it| it.to_string())?;
        let is_usable = findings.iter().all(|finding| finding.severity != Severity::Refuse);
        is_usable.then_some(()).ok_or(format!("{findings:?}"))
    })
    .await;
}

async fn deleted_source_is_reported_and_declared_again(product: Product) {
    let shop = Shop::new(product).await;
    let (first, second) = tokio::join!(shop.start_checking_every(SECOND), shop.start_checking_every(SECOND));
    handle_first_orders(&shop).await;
    assert_eq!(shop.count(Kind::SourceReplaced).await, 0);
    shop.delete_source();
    shop.until_finding(Kind::SourceReplaced).await;
    until_usable(&shop).await;
    shop.publish(10..60).await;
    shop.expect(0..60).await;
    for instance in [first, second] {
        until_true("readiness", TIMEOUT, || instance.handle.not_ready().is_empty()).await;
        instance.stop().await;
    }
    assert_eq!(shop.count(Kind::SourceReplaced).await, 1);
    shop.database.drop_schema().await;
}

async fn source_deleted_between_runs_is_reported(product: Product) {
    let shop = Shop::new(product).await;
    let instance = shop.start().await;
    handle_first_orders(&shop).await;
    instance.stop().await;
    shop.start().await.stop().await;
    assert_eq!(shop.count(Kind::SourceReplaced).await, 0);
    shop.delete_source();
    let instance = shop.start().await;
    assert_eq!(shop.count(Kind::SourceReplaced).await, 1);
    shop.publish(10..60).await;
    shop.expect(0..60).await;
    instance.stop().await;
    shop.database.drop_schema().await;
}

/// A RabbitMQ queue and a RocketMQ topic have no identity, so only the others can report that the unread orders were deleted.
async fn source_replaced_between_runs_is_read_from_its_start(product: Product) {
    let shop = Shop::new(product).await;
    let instance = shop.start_checking_every(SECOND).await;
    handle_first_orders(&shop).await;
    instance.stop().await;
    shop.publish(10..20).await;
    shop.delete_source();
    shop.declare(&shop.subscription()).await;
    shop.publish(20..70).await;
    let instance = shop.start().await;
    shop.expect((0..10).chain(20..70)).await;
    if matches!(product, Product::Kafka | Product::Pulsar) {
        shop.until_finding(Kind::SourceReplaced).await;
    }
    instance.stop().await;
    shop.database.drop_schema().await;
}

async fn source_replaced_between_checks_is_read_from_its_start(product: Product) {
    let shop = Shop::new(product).await;
    let instance = shop.start_checking_every(HOUR).await;
    handle_first_orders(&shop).await;
    shop.delete_source();
    shop.declare(&shop.subscription()).await;
    shop.publish(10..60).await;
    shop.expect(0..60).await;
    instance.stop().await;
    shop.database.drop_schema().await;
}

async fn broker_restart_is_no_deletion(product: Product) {
    macro_rules! restarting {
        ($node:expr, $url:expr) => {{
            let node = $node.await;
            let url = $url(&node);
            let restart = node.call(|node| node.stop().and_then(|()| node.start_again()));
            check_restart(&Shop::at(product, url).await, restart).await;
        }};
    }
    match product {
        Product::Kafka => {
            restarting!(node::kafka(""), |it: &services::kafka::Node| format!("kafka://{}", it.bootstrap()))
        }
        Product::Pulsar => restarting!(node::pulsar(""), services::pulsar::Node::url),
        Product::RocketMq => restarting!(node::rocketmq(""), services::rocketmq::Node::url),
        _ => restarting!(node::rabbitmq(""), services::rabbitmq::Node::amqp_url),
    }
}

async fn check_restart(shop: &Shop, restart: impl Future<Output = ()>) {
    let instance = shop.start_checking_every(SECOND).await;
    handle_first_orders(shop).await;
    restart.await;
    until_usable(shop).await;
    shop.publish(10..20).await;
    shop.expect(0..20).await;
    instance.stop().await;
    // A new instance compares the identity at once.
    let instance = shop.start().await;
    shop.publish(20..30).await;
    shop.expect(0..30).await;
    instance.stop().await;
    assert_eq!(shop.count(Kind::SourceReplaced).await, 0);
    shop.database.drop_schema().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_that_is_recreated_with_other_partitions_is_read_from_its_start() {
    for product in [Product::Kafka, Product::Pulsar] {
        let shop = Shop::new(product).await;
        let create = async |partitions: u8| {
            let url = format!(
                "{}{}partitions={partitions}",
                shop.url,
                if shop.url.contains('?') { '&' } else { '?' }
            );
            let declare = || async {
                let broker = products::connect(&url).await.unwrap();
                broker.declare(&shop.subscription()).await.map_err(|error| error.to_string())
            };
            until("the declaration", TIMEOUT, declare).await;
        };
        create(4).await;
        let instances = join_all((0..3).map(|_| shop.start())).await;
        handle_first_orders(&shop).await;
        for (partitions, orders) in [(2, 10..60), (6, 60..300)] {
            shop.delete_source();
            create(partitions).await;
            shop.publish(orders.clone()).await;
            shop.expect(0..orders.end).await;
        }
        shop.until_finding(Kind::SourceReplaced).await;
        join_all(instances.into_iter().map(Instance::stop)).await;
        shop.database.drop_schema().await;
    }
}

/// Only RabbitMQ among the servers confirms a message that a subscription misses. The relay never sees the queue missing, because it
/// checks only as it starts and stops.
#[tokio::test(flavor = "multi_thread")]
async fn relay_republishes_what_a_deleted_queue_missed_while_another_queue_was_bound() {
    let shop = Shop::at(Product::RabbitMq, managed_rabbitmq_url()).await;
    shop.declare(&shop.subscription_of("audit")).await;
    let store = shop.database.inbox();
    let outbox = store.outbox();
    let start_relay = || {
        let service = shop.service(&shop.url);
        Instance::start(
            service.relay_with(|relay| relay.require_route(shop.subscription()).check_every(HOUR)),
        )
    };
    let mut running = Some(shop.start().await);
    for (orders, is_consumer_running) in [(0..20, true), (20..40, false)] {
        let relay = start_relay().await;
        if !is_consumer_running {
            running.take().unwrap().stop().await;
        }
        shop.delete_source();
        let mut db = store.begin().await.unwrap();
        for number in orders.clone() {
            outbox.append(&mut db, &Event::new(shop.destination(), order(number)).unwrap()).await.unwrap();
        }
        db.commit().await.unwrap();
        until_eq("the broker confirms", TIMEOUT, || async { outbox.backlog().await.unwrap().pending }, 0)
            .await;
        shop.expect(0..orders.start).await;
        if !is_consumer_running {
            running = Some(shop.start().await);
        }
        until_usable(&shop).await;
        relay.stop().await;
        let relay = start_relay().await;
        shop.expect(0..orders.end).await;
        relay.stop().await;
    }
    running.unwrap().stop().await;
    shop.database.drop_schema().await;
}
