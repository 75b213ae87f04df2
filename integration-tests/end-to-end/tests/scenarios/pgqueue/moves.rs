//! A rolling deploy to another broker, under load, with a backlog, a retry and a dead letter that blocks its key.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::ServiceError;
use aftercommit_conformance::driver::bare;
use aftercommit_core::driver::chain;
use aftercommit_core::{ConsumerName, Destination, Message, Outgoing, Subscription};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::dead_letters::{Bulk, Query, StoredFailures};
use aftercommit_inbox::deployment::BrokerMove;
use aftercommit_inbox::{Consumer, ConsumerError, InboxStore as _, handler_fn, sequenced, typed_fn};
use aftercommit_outbox::{Relay, RelayError};
use sqlx::PgConnection;
use test_support::logs;
use tokio::time::timeout;

use super::{Shop, handle};
use crate::instance::Instance;

fn new_schema() -> String {
    format!("{}?schema=moves_{}", test_servers::services::postgres::url().unwrap(), unique_suffix())
}

async fn move_to(new: &str) {
    let mut shop = Shop::open(new_schema()).await;
    let old = shop.url.clone();
    let first = Instance::start(shop.service(&old).await).await;
    let second = Instance::start(shop.service(&old).await).await;
    shop.expect_progress().await;
    shop.run("INSERT INTO broken VALUES (0, true), (1, false)").await;
    shop.until("array_agg(DISTINCT state) = '{dead,retrying,waiting}' FROM inbox_failures").await;
    let control = shop.store.consumer_control();
    let consumer = ConsumerName::new("shipping").unwrap();
    control.pause(&consumer, "a backlog").await.unwrap();
    shop.until("count(*) >= 200 FROM aftercommit_queue_messages").await;

    let error = shop.service(new).await.run().await.unwrap_err();
    assert!(
        matches!(error, ServiceError::Deployment(_)) && chain(&error).contains("previous_broker"),
        "{error:?}"
    );
    let relay = Relay::new(shop.store.outbox());
    let new_broker = aftercommit::connect(new).await.unwrap();
    let unaware = relay.clone().start(Arc::clone(&new_broker)).await;
    assert!(matches!(unaware, Err(RelayError::Config(_))), "{unaware:?}");
    let early = relay.previous_broker(aftercommit::connect(&old).await.unwrap()).start(new_broker).await;
    assert!(matches!(early, Err(RelayError::OtherBroker(_))), "{early:?}");

    let moving = async || {
        let instance = Instance::spawn(shop.service(new).await.previous_broker(&old));
        until_true("the new instance is ready", TIMEOUT, || instance.handle.not_ready().is_empty()).await;
        instance
    };
    let third = moving().await;
    first.stop().await;
    let fourth = moving().await;
    shop.until("closed_at IS NULL FROM aftercommit_queue_broker").await;
    second.stop().await;
    shop.until("closed_at IS NOT NULL FROM aftercommit_queue_broker").await;
    let error = aftercommit::connect(&old).await.unwrap().publisher().await.err().unwrap();
    assert!(error.to_string().contains("closed to publishers"), "{error}");
    // An instance restarts with the backlog still in the closed broker.
    fourth.stop().await;
    let fifth = moving().await;
    control.resume(&consumer).await.unwrap();
    let instances = [third.started().await, fifth.started().await];
    shop.expect_progress().await;

    shop.until("count(*) = 0 FROM aftercommit_queue_messages").await;
    shop.until(
        "count(DISTINCT source) = 1 AND count(*) FILTER (WHERE state = 'dead') = 1 FROM inbox_failures",
    )
    .await;
    shop.until("(SELECT count(*) FROM inbox_deployments) = 1 AND NOT EXISTS (SELECT FROM inbox_losses)")
        .await;
    for instance in instances {
        instance.stop().await;
    }
    let last = Instance::start(shop.service(new).await).await;
    let overtaken = shop.store.failure_admin().overtaken(&Query::default(), 9).await.unwrap();
    assert!(overtaken.is_empty(), "the dead letter has blocked its key throughout: {overtaken:?}");
    shop.run("DELETE FROM broken").await;
    StoredFailures::new(&shop.store)
        .unwrap()
        .run(&Query::default(), &Bulk::replay(), |_, _, _| {})
        .await
        .unwrap();
    shop.expect_each_event_once_in_order().await;
    last.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn to_kafka() {
    move_to(&Product::Kafka.url("")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn to_rabbitmq() {
    move_to(&Product::RabbitMq.url("")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn to_pulsar() {
    move_to(&Product::Pulsar.url("")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn to_rocketmq() {
    move_to(&Product::RocketMq.url("")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn to_another_queue_in_postgres() {
    move_to(&new_schema()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_broker_stays_open_while_the_new_source_is_missing() {
    logs::capture();
    let mut shop = Shop::open(new_schema()).await;
    let old = shop.url.clone();
    let first = Instance::start(shop.service(&old).await).await;
    shop.expect_progress().await;
    first.stop().await;
    let new = Product::RabbitMq.url("");
    let moving = Instance::spawn(shop.service(&new).await.previous_broker(&old).declare(false));
    logs::wait_for(&["could not start on the new broker", &shop.topic]).await;
    moving.stop().await;
    // No relay runs, but a separate one on the new broker would overtake those of the rollback.
    let relay = Relay::new(shop.store.outbox());
    let new = aftercommit::connect(&new).await.unwrap();
    assert!(matches!(relay.clone().start(Arc::clone(&new)).await, Err(RelayError::Config(_))));
    let early = relay.previous_broker(aftercommit::connect(&old).await.unwrap()).start(new).await;
    assert!(matches!(early, Err(RelayError::OtherBroker(_))), "{early:?}");

    let rolled_back = Instance::start(shop.service(&old).await).await;
    shop.expect_each_event_once_in_order().await;
    rolled_back.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sequences_per_source_continue_under_the_name_of_the_queue() {
    let mut shop = Shop::open(new_schema()).await;
    let service = async |broker: &str| {
        let handler = sequenced(shop.store.clone(), &shop.orders().consumer, typed_fn(handle));
        let consumer = |store| Consumer::new(store, handler.per_source()).accept_mixed_types();
        shop.without_consumers(broker).await.consumer_with(shop.orders(), consumer)
    };
    // The queue keeps its name in the first move, and becomes the topic in the second.
    let brokers = [shop.url.clone(), new_schema(), Product::Kafka.url("")];
    let mut instance = Instance::start(service(&brokers[0]).await).await;
    for pair in brokers.windows(2) {
        shop.expect_progress().await;
        instance.stop().await;
        instance = Instance::start(service(&pair[1]).await.previous_broker(&pair[0])).await;
    }
    shop.expect_progress().await;
    instance.stop().await;
    let last = Instance::start(service(&brokers[2]).await).await;
    shop.expect_each_event_once_in_order().await;
    shop.until("count(*) = 8 FROM inbox_sequences").await;
    last.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_cannot_be_renamed_during_a_move() {
    let mut shop = Shop::open(new_schema()).await;
    let old = shop.url.clone();
    let first = Instance::start(shop.service(&old).await).await;
    let new = new_schema();
    let renamed = || {
        let purchases = Subscription::topic("shipping", "purchases").unwrap().ordered();
        let service = aftercommit::Service::new(shop.store.clone(), &new);
        service.consumer_with(purchases, super::consumer).shutdown_on(std::future::pending())
    };
    for service in [renamed(), renamed().previous_broker(&old)] {
        let error = timeout(TIMEOUT, service.run()).await.unwrap().unwrap_err();
        assert!(chain(&error).contains("rename it in a separate deploy"), "{error:?}");
    }
    shop.expect_each_event_once_in_order().await;
    shop.until("count(*) = 1 FROM inbox_deployments").await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_reaches_the_old_queue_late_keeps_no_other_from_starting() {
    let mut shop = Shop::open(new_schema()).await;
    let old = shop.url.clone();
    let new = Product::RabbitMq.url("");
    Instance::start(shop.service(&old).await).await.stop().await;
    let broker = aftercommit::connect(&new).await.unwrap();
    let previous = aftercommit::connect(&old).await.unwrap();
    let orders = [shop.orders().failures_in_database()];
    let late = BrokerMove::plan(&shop.store, &broker, Some(Arc::clone(&previous)), &orders).await;
    let late = late.unwrap().unwrap();
    Instance::start(shop.service(&new).await.previous_broker(&old)).await.stop().await;

    let queues = Vec::from_iter(late.queues().map(|(_, queue)| queue.clone()));
    let consumer = bare(super::consumer(shop.store.clone()));
    let draining = consumer.start_all(previous, queues).await.unwrap();
    let moved = Instance::start(shop.service(&new).await).await;
    shop.expect_each_event_once_in_order().await;
    draining.until(async {}).await.unwrap();
    moved.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn service_returns_the_retryable_error_of_a_draining_consumer() {
    let shop = Shop::open(new_schema()).await;
    Instance::start(shop.service(&shop.url).await).await.stop().await;
    let publisher = aftercommit::connect(&shop.url).await.unwrap().publisher().await.unwrap();
    let message = Message::new("[0,0]").with_id("backlog");
    publisher.publish(Outgoing::new(Destination::new(&shop.topic), message)).await.unwrap();

    let service = shop.without_consumers(&new_schema()).await.previous_broker(&shop.url);
    let handle = service.handle();
    let never_returns = handler_fn(move |_: &mut PgConnection, _| {
        handle.shut_down();
        Box::pin(std::future::pending())
    });
    let consumer = |store| Consumer::new(store, never_returns).shutdown_timeout(Duration::from_millis(100));
    let result = timeout(TIMEOUT, service.consumer_with(shop.orders(), consumer).run()).await.unwrap();
    assert!(matches!(result, Err(ServiceError::Consumer(ConsumerError::ShutdownTimedOut(_)))), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn move_without_a_service_leaves_the_record_of_the_new_source() {
    let mut shop = Shop::open(new_schema()).await;
    Instance::start(shop.service(&shop.url).await).await.stop().await;
    let url = Product::RabbitMq.url("");
    let new = aftercommit::connect(&url).await.unwrap();
    let old = aftercommit::connect(&shop.url).await.unwrap();
    let orders = [shop.orders().failures_in_database()];
    let change = BrokerMove::plan(&shop.store, &new, Some(Arc::clone(&old)), &orders).await.unwrap().unwrap();
    new.declare(&orders[0]).await.unwrap();
    let queues = Vec::from_iter(change.queues().map(|(_, queue)| queue.clone()));
    let draining = bare(super::consumer(shop.store.clone())).start_all(old, queues).await.unwrap();
    let has_left = timeout(TIMEOUT, change.run(Some(draining), std::future::pending(), || ())).await;
    assert!(has_left.unwrap().unwrap());

    let records = shop.store.consumer_control().deployments().await.unwrap();
    let moved = records.iter().find(|record| record.broker == "rabbitmq");
    assert!(moved.is_some_and(|record| record.has_read(&orders[0].source)), "{records:?}");
    let moved = Instance::start(shop.service(&url).await.previous_broker(&shop.url)).await;
    shop.expect_each_event_once_in_order().await;
    moved.stop().await;
}
