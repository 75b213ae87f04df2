//! Which defaults a recorded consumer takes by itself, and that a bare `Consumer` has the defaults of a service.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::ConsumerName;
use aftercommit::core::driver::chain;
use aftercommit::inbox::InboxStore as _;
use aftercommit::inbox::driver::RetentionStore as _;
use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{Broker as _, Consumer, Destination, KeyOrder, Message, Outgoing, Service, Subscription};

use crate::fixture::{APPLIED, Fixture, STORED, eventually, handler, orders, while_running};

fn service(it: &Fixture, subscription: Subscription) -> Service<SqliteInbox> {
    it.service().consumer(subscription, handler())
}

async fn refusal(service: Service<SqliteInbox>) -> String {
    let error = service.run().await.unwrap_err();
    assert!(!error.is_retryable(), "{error:?}");
    chain(&error)
}

async fn publish(it: &Fixture, message: Message) {
    let outgoing = Outgoing::new(Destination::new("orders"), message);
    it.broker.publisher().await.unwrap().publish(outgoing).await.unwrap();
}

async fn recorded_order(it: &Fixture) -> KeyOrder {
    it.store.consumer_control().deployments().await.unwrap()[0].order()
}

fn keyless(id: &'static str) -> Message {
    Message::new("").with_id(id)
}

#[tokio::test]
async fn single_unordered_instance_takes_the_order_once_it_has_stopped() {
    let it = Fixture::new().await;
    while_running(service(&it, orders("mail").unordered()), async {
        it.wait_for_rows("SELECT source FROM inbox_sources", &["orders.mail"]).await;
        let error = refusal(service(&it, orders("mail"))).await;
        assert!(error.contains("those that are running") && error.contains("`.unordered()`"), "{error}");
    })
    .await;
    while_running(service(&it, orders("mail")), async {}).await;
    assert_eq!(recorded_order(&it).await, KeyOrder::ByKey);
}

#[tokio::test]
async fn competing_instances_are_not_reduced_to_one_by_default() {
    let it = Fixture::new().await;
    let competing = || service(&it, orders("mail").unordered());
    let both_report = it.wait_for_rows("SELECT source FROM inbox_sources", &["orders.mail", "orders.mail"]);
    while_running(competing(), while_running(competing(), both_report)).await;
    let error = refusal(service(&it, orders("mail"))).await;
    assert!(error.contains("only one instance") && error.contains("`.ordered_by_key()`"), "{error}");
    assert_eq!(recorded_order(&it).await, KeyOrder::Unordered);
    while_running(service(&it, orders("mail").ordered_by_key()), async {}).await;
    assert_eq!(recorded_order(&it).await, KeyOrder::ByKey);
}

#[tokio::test]
async fn passed_dead_letter_does_not_begin_to_block_by_default() {
    let it = Fixture::new().await;
    while_running(service(&it, orders("mail").unordered()), async {
        publish(&it, keyless("a-poison").with_key("a")).await;
        it.wait_for_rows(STORED, &["mail a-poison dead"]).await;
        it.wait_for_rows("SELECT source FROM inbox_sources", &["orders.mail"]).await;
    })
    .await;
    let error = refusal(service(&it, orders("mail"))).await;
    assert!(error.contains("would begin to block their keys"), "{error}");
}

#[tokio::test]
async fn one_error_lists_the_lines_of_every_consumer() {
    let it = Fixture::new().await;
    let both = |mail| service(&it, mail).consumer(orders("stock"), handler());
    while_running(both(orders("mail").failures_at_broker()).prune(false), async {
        publish(&it, keyless("a1")).await;
        it.wait_for_rows(APPLIED, &["mail a1", "stock a1"]).await;
    })
    .await;
    let age = "UPDATE inbox_messages SET processed_at = '2020-01-01 00:00:00' WHERE consumer_name = 'stock'";
    sqlx::query(age).execute(it.store.pool()).await.unwrap();

    let error = refusal(both(orders("mail"))).await;
    for line in [
        "mail has kept its failures",
        "`.failures_at_broker()`",
        "stock has kept its inbox",
        "`.prune(false)`",
    ] {
        assert!(error.contains(line), "{line}: {error}");
    }
    assert!(!error.contains("mail has kept its inbox"), "{error}");
    while_running(both(orders("mail").failures_at_broker()).prune(false), async {}).await;
}

#[tokio::test]
async fn omitted_call_keeps_the_recorded_order_of_keyless_messages() {
    let it = Fixture::new().await;
    while_running(service(&it, orders("mail").ordered()), async {}).await;
    while_running(service(&it, orders("mail")), async {
        publish(&it, keyless("a-poison")).await;
        publish(&it, keyless("b1")).await;
        it.wait_for_rows(STORED, &["mail a-poison dead", "mail b1 waiting"]).await;
    })
    .await;
    assert_eq!(recorded_order(&it).await, KeyOrder::WithKeyless);
    let error = refusal(service(&it, orders("mail")).failures_in_database(false)).await;
    assert!(error.contains("has kept each key's order"), "{error}");
}

#[tokio::test]
async fn omitted_call_keeps_keyless_messages_behind_a_retry() {
    let it = Fixture::new().await;
    let serial = |store| Consumer::new(store, handler()).ordered_keyless();
    while_running(it.service().consumer_with(orders("mail"), serial), async {}).await;
    while_running(service(&it, orders("mail")), async {
        publish(&it, keyless("a-outage")).await;
        publish(&it, keyless("b1")).await;
        it.wait_for_rows(STORED, &["mail a-outage retrying", "mail b1 waiting"]).await;
    })
    .await;
    while_running(service(&it, orders("mail").ordered_by_key()), async {
        publish(&it, keyless("c1")).await;
        it.wait_for_rows("SELECT message_id FROM inbox_messages WHERE message_id = 'c1'", &["c1"]).await;
    })
    .await;
}

#[tokio::test]
async fn keyless_dead_letter_blocks_nothing_by_default() {
    let it = Fixture::new().await;
    let serial = |store| Consumer::new(store, handler()).ordered_keyless();
    while_running(service(&it, orders("mail")).consumer_with(orders("stock"), serial), async {
        publish(&it, keyless("a-poison")).await;
        publish(&it, keyless("b1")).await;
        it.wait_for_rows(APPLIED, &["mail b1", "stock b1"]).await;
        it.wait_for_rows(STORED, &["mail a-poison dead", "stock a-poison dead"]).await;
    })
    .await;
}

#[tokio::test]
async fn bare_consumer_waits_for_its_broker_and_has_the_defaults_of_a_service() {
    let it = Fixture::new().await;
    it.store.apply_migrations().await.unwrap();
    it.broker.declare(&orders("mail")).await.unwrap();
    let consumer = Consumer::new(it.store.clone(), handler());
    assert!(consumer.has_circuit_breaker());
    let broker = Arc::new(it.broker.connect());

    it.broker.take_down();
    let impatient = consumer.clone().wait_for_servers(false);
    assert!(impatient.start(broker.clone(), orders("mail")).await.unwrap_err().is_retryable());
    consumer.clone().run(broker.clone(), orders("mail"), async {}).await.unwrap();
    test_support::logs::capture();
    let starting = tokio::spawn(consumer.start(broker, orders("mail")));
    let warnings = || test_support::logs::count(&["waiting for a server"]);
    let before = warnings();
    eventually(async || warnings() > before, true).await;
    it.broker.bring_up();
    let running = starting.await.unwrap().unwrap();

    for id in ["a-poison", "a2", "b1"] {
        publish(&it, keyless(id).with_key(&id[..1])).await;
    }
    it.wait_for_rows(STORED, &["mail a-poison dead", "mail a2 waiting"]).await;
    it.wait_for_rows(APPLIED, &["mail b1"]).await;
    let name = ConsumerName::new("mail").unwrap();
    let retention = async || it.store.progress(&name).await.unwrap().first().and_then(|it| it.retention);
    eventually(retention, Some(Duration::from_hours(7 * 24))).await;
    running.until(async {}).await.unwrap();
}
