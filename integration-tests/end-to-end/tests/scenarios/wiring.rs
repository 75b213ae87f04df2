//! Deploys that could miss or split events, and ordinary ones that need no confirmation, with one body for every broker.

use std::ops::Range;
use std::time::Duration;

use aftercommit::Service;
use aftercommit_core::driver::chain;
use aftercommit_core::{Destination, Failure, Message, Subscription};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until_eq};
use aftercommit_inbox::{Handled, Router, raw_fn};
use aftercommit_outbox::Event;
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;

use crate::instance::Instance;

const OLD: &[&str] = &["placed"];
const NEW: &[&str] = &["placed", "refunded"];

async fn record(db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
    effect(db, &String::from_utf8_lossy(message.id.as_deref().unwrap()), "").await?;
    Ok(Handled::Applied)
}

/// One database, and one topic of its own on a shared broker.
struct Shop {
    url: String,
    topic: String,
    database: Database,
}

async fn new_database() -> Database {
    Database::create(&test_servers::services::postgres::url().unwrap(), "wiring").await
}

impl Shop {
    async fn new(product: Option<Product>) -> Self {
        let topic = format!("wiring-{}", unique_suffix());
        let postgres = || {
            format!("{}?schema={}", test_servers::services::postgres::url().unwrap(), topic.replace('-', "_"))
        };
        let url = product.map_or_else(postgres, |product| product.url(&topic));
        Self { url, topic, database: new_database().await }
    }

    /// RocketMQ's group is named after the consumer alone.
    fn subscription(&self, suffix: &str) -> Subscription {
        Subscription::topic(&self.topic, format!("{}{suffix}", self.topic)).unwrap()
    }

    fn service_on(
        &self,
        database: &Database,
        subscription: Subscription,
        types: &[&str],
    ) -> Service<PgInbox> {
        let router = types.iter().fold(Router::new(), |router, name| router.on_type(*name, raw_fn(record)));
        let service = Service::new(database.inbox(), &self.url).shutdown_on(std::future::pending());
        service.consumer(subscription, router.ignore_others()).relay()
    }

    fn service(&self, types: &[&str]) -> Service<PgInbox> {
        self.service_on(&self.database, self.subscription(""), types)
    }

    fn events(&self, event_type: &str, numbers: Range<u32>) -> Vec<Event> {
        let event = |number: u32| {
            let message = Message::new("{}").with_id(number.to_string()).with_type(event_type);
            let destination = Destination::new(&self.topic).with_routing_key(event_type);
            Event::new(destination, message).unwrap().with_aggregate_id(number % 4).unwrap()
        };
        numbers.map(event).collect()
    }

    async fn append(&self, event_type: &str, numbers: Range<u32>) {
        let store = self.database.inbox();
        let mut tx = store.begin().await.unwrap();
        store.outbox().append(&mut tx, &self.events(event_type, numbers)).await.unwrap();
        tx.commit().await.unwrap();
    }

    async fn expect(&self, numbers: impl IntoIterator<Item = u32>) {
        let ids = Vec::from_iter(numbers.into_iter().map(|number| number.to_string()));
        self.database.expect_one_effect_each(&ids, TIMEOUT).await;
    }

    async fn until_published(&self) {
        let unpublished = "SELECT count(*) FROM outbox_events WHERE status <> 'published'";
        until_eq("an empty outbox", TIMEOUT, || self.database.number(unpublished), 0).await;
    }
}

async fn refusal(service: Service<PgInbox>) -> String {
    let handle = service.handle();
    let running = tokio::spawn(service.run());
    assert!(!handle.started().await, "it has started");
    chain(&running.await.unwrap().unwrap_err())
}

async fn rolling_deploy_and_rollback_lose_no_event_of_a_new_type(shop: &Shop) {
    let old = Instance::start(shop.service(OLD)).await;
    let new = Instance::start(shop.service(NEW)).await;
    shop.append("refunded", 0..8).await;
    shop.append("placed", 8..16).await;
    shop.expect(0..16).await;
    new.stop().await;

    shop.append("refunded", 16..24).await;
    shop.append("placed", 24..32).await;
    shop.expect((0..16).chain(24..32)).await;
    let (first, second) =
        tokio::join!(Instance::start(shop.service(NEW)), Instance::start(shop.service(NEW)));
    shop.expect(0..32).await;
    tokio::join!(old.stop(), first.stop(), second.stop());
}

async fn second_database_starts_only_once_the_first_has_no_instance(shop: &Shop) {
    let other = new_database().await;
    let second = || shop.service_on(&other, shop.subscription(""), OLD);
    let first = Instance::start(shop.service(OLD)).await;
    shop.append("placed", 0..8).await;
    shop.expect(0..8).await;
    let error = refusal(second()).await;
    assert!(error.contains("set allow_other_readers"), "{error}");
    first.stop().await;
    Instance::start(second()).await.stop().await;
    other.drop_schema().await;
}

async fn topic_is_replaced_only_once_it_has_no_backlog_or_scheduled_event(shop: &Shop) {
    let renamed = || shop.service_on(&shop.database, shop.subscription("-renamed"), OLD);
    Instance::start(shop.service(OLD)).await.stop().await;
    let relay = Service::new(shop.database.inbox(), &shop.url).shutdown_on(std::future::pending()).relay();
    let relay = Instance::start(relay).await;
    shop.append("placed", 0..8).await;
    shop.until_published().await;
    relay.stop().await;
    let store = shop.database.inbox();
    let mut tx = store.begin().await.unwrap();
    store
        .outbox()
        .schedule_after(&mut tx, &shop.events("placed", 8..10), Duration::from_hours(1))
        .await
        .unwrap();
    tx.commit().await.unwrap();
    let error = refusal(renamed()).await;
    assert!(error.contains("a backlog of") && error.contains("2 pending or scheduled events"), "{error}");

    shop.database.run("UPDATE outbox_scheduled SET not_before = now()").await;
    let both = renamed().consumer(shop.subscription(""), Router::new().on_type("placed", raw_fn(record)));
    let both = Instance::start(both).await;
    shop.expect(0..10).await;
    both.stop().await;
    Instance::start(renamed()).await.stop().await;
}

/// Without the management API, RabbitMQ does not show that a recreated exchange lacks a binding.
mod deleted_exchange {
    use serde_json::json;
    use test_servers::services::rabbitmq::{Operator, management_url};

    use super::*;

    async fn shop_with_a_running_consumer() -> (Shop, Instance, Operator, String) {
        let shop = Shop::new(Some(Product::RabbitMq)).await;
        let router = Router::new().on_type("placed", raw_fn(record));
        let consumer = Instance::start(bare(&shop).consumer(shop.subscription(""), router)).await;
        let operator = Operator::at(&management_url().unwrap());
        let exchange = format!("exchanges/%2f/{}", shop.topic);
        (shop, consumer, operator, exchange)
    }

    fn bare(shop: &Shop) -> Service<PgInbox> {
        Service::new(shop.database.inbox(), &shop.url).shutdown_on(std::future::pending())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn start_that_recreates_it_binds_the_other_consumers() {
        let (shop, consumer, operator, exchange) = shop_with_a_running_consumer().await;
        operator.delete(&exchange).unwrap();
        let audit = Subscription::topic("audit", &shop.topic).unwrap().confirm_new_consumer();
        Instance::start(bare(&shop).consumer(audit, Router::new().ignore_others())).await.stop().await;
        // It has never checked a route, so it knows of no gap.
        let relay = Instance::start(bare(&shop).relay()).await;
        shop.append("placed", 0..8).await;
        shop.expect(0..8).await;
        assert_eq!(shop.database.number("SELECT count(*) FROM inbox_losses").await, 1);
        tokio::join!(consumer.stop(), relay.stop());
        shop.database.drop_schema().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn relay_binds_the_consumers_once_an_operator_has_recreated_it() {
        let (shop, consumer, operator, exchange) = shop_with_a_running_consumer().await;
        let relay = bare(&shop).relay_with(|relay| relay.check_every(Duration::from_secs(1)));
        let relay = Instance::start(relay).await;
        operator.delete(&exchange).unwrap();
        let gaps = "SELECT count(*) FROM outbox_routes WHERE missing_at IS NOT NULL";
        until_eq("a recorded gap", TIMEOUT, || shop.database.number(gaps), 1).await;
        shop.append("placed", 0..8).await;
        operator.put(&exchange, &json!({"type": "topic", "durable": true})).unwrap();
        shop.expect(0..8).await;
        tokio::join!(consumer.stop(), relay.stop());
        shop.database.drop_schema().await;
    }
}

test_support::test_modules!(#[tokio::test(flavor = "multi_thread")] [
    rolling_deploy_and_rollback_lose_no_event_of_a_new_type,
    second_database_starts_only_once_the_first_has_no_instance,
    topic_is_replaced_only_once_it_has_no_backlog_or_scheduled_event,
] in {
    pgqueue: super::Shop::new(None).await,
    sqlqueue: super::Shop::new(Some(super::Product::SqlQueue)).await,
    rabbitmq: super::Shop::new(Some(super::Product::RabbitMq)).await,
    kafka: super::Shop::new(Some(super::Product::Kafka)).await,
    pulsar: super::Shop::new(Some(super::Product::Pulsar)).await,
    rocketmq: super::Shop::new(Some(super::Product::RocketMq)).await,
} |test, shop| {
    test(&shop).await;
    shop.database.drop_schema().await;
});
