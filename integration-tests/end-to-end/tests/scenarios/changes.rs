//! A rename, a start at new messages and a rebuild, with one body for every broker.

use std::ops::Range;

use aftercommit::Service;
use aftercommit::admin::driver::RebuildError;
use aftercommit::admin::{Admin, Operation, Operator, Rebuild};
use aftercommit_core::{ConsumerName, Destination, Failure, History, Subscription};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::products::{self, Product, kafka_operator};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until, until_eq};
use aftercommit_inbox::{Consumer, Lease, LeaseRouter, Router};
use aftercommit_outbox::Event;
use aftercommit_sql::{PgInbox, PgOutbox};
use sqlx::postgres::PgConnection;
use test_support::logs;

use crate::instance::Instance;
use crate::sources::fixture::{Placed, order};

async fn project(db: &mut PgConnection, order: &Placed, outbox: &PgOutbox) -> Result<(), Failure> {
    outbox.append(db, &Event::of(order).unwrap()).await?;
    effect(db, &order.0.to_string(), "").await
}

/// One database, and one topic of its own on a shared broker.
struct Shop {
    product: Product,
    url: String,
    topic: String,
    database: Database,
    is_ordered: bool,
}

impl Shop {
    async fn new(product: Product, is_ordered: bool) -> Self {
        logs::capture();
        let topic = format!("changes-{}", unique_suffix());
        let database = Database::create(&test_servers::services::postgres::url().unwrap(), "changes").await;
        Self { product, url: product.url(&topic), topic, database, is_ordered }
    }

    fn has_history(&self) -> bool {
        matches!(self.product, Product::Kafka | Product::Pulsar | Product::RocketMq)
    }

    fn orders(&self, consumer: &str) -> Subscription {
        self.in_mode(Subscription::topic(consumer, &self.topic).unwrap())
    }

    /// The subscription as a service passes it to a broker with history.
    fn resolved(&self, consumer: &str) -> Subscription {
        self.in_mode(Subscription::new(consumer, &self.topic).unwrap())
    }

    fn in_mode(&self, subscription: Subscription) -> Subscription {
        if self.is_ordered { subscription.ordered() } else { subscription.unordered() }
    }

    fn service(&self) -> Service<PgInbox> {
        Service::new(self.database.inbox(), &self.url).shutdown_on(std::future::pending())
    }

    async fn start(&self, subscription: Subscription) -> Instance {
        let router = Router::new().event(project).with_state(self.database.inbox().outbox());
        Instance::start(self.service().consumer(subscription, router)).await
    }

    async fn publish(&self, orders: Range<u32>) {
        let publisher = products::connect(&self.url).await.unwrap().publisher().await.unwrap();
        products::publish(&*publisher, &Destination::new(&self.topic), orders.map(order)).await;
    }

    /// Waits for one effect of each order, and checks that each has appended one event.
    async fn expect(&self, orders: Range<u32>) {
        let ids = Vec::from_iter(orders.map(|order| order.to_string()));
        self.database.expect_one_effect_each(&ids, TIMEOUT).await;
        assert_eq!(
            self.database.number("SELECT count(*) FROM outbox_events").await,
            i64::try_from(ids.len()).unwrap()
        );
    }

    fn logged(&self, text: &str) -> usize {
        logs::count(&[&self.topic, text])
    }

    async fn rebuild(&self, consumer: &str) -> Result<u64, RebuildError> {
        let store = self.database.inbox();
        let admin = Admin::new(store.clone(), store.outbox()).unwrap();
        let rebuild = Rebuild::new(ConsumerName::new(consumer).unwrap(), vec!["effects".to_owned()]);
        let operator = Operator::new("test", "test");
        let recording =
            admin.record(&operator, &Operation::Rebuild(&rebuild), None, Default::default()).await?;
        admin.rebuild(&*products::connect(&self.url).await?, &rebuild, recording, |_| {}).await
    }

    async fn expect_refused_rebuild(&self, consumer: &str, reason: &str) {
        let state = "SELECT (SELECT count(*) FROM effects) + (SELECT count(*) FROM inbox_messages) \
            + (SELECT count(*) FROM inbox_pauses)";
        let before = self.database.number(state).await;
        let result = self.rebuild(consumer).await;
        assert!(matches!(&result, Err(RebuildError::Refused(text)) if text.contains(reason)), "{result:?}");
        assert_eq!(self.database.number(state).await, before);
    }

    /// Pulsar deletes a ledger once every subscription has passed it, so an idle one keeps the history.
    async fn declare_topic(&self) -> Subscription {
        let idle = if self.has_history() { self.resolved("idle") } else { self.orders("idle") };
        products::connect(&self.url).await.unwrap().declare(&idle).await.unwrap();
        idle
    }
}

async fn renamed_consumer_runs_beside_its_original_and_repeats_nothing(shop: &Shop) {
    let original = shop.start(shop.orders("shipping")).await;
    shop.publish(0..20).await;
    shop.expect(0..20).await;
    let renamed = shop.start(shop.orders("dispatch").renamed_from("shipping").unwrap()).await;
    shop.publish(10..40).await;
    original.stop().await;
    shop.publish(40..50).await;
    shop.expect(0..50).await;
    renamed.stop().await;

    shop.publish(40..60).await;
    let rolled_back = shop.start(shop.orders("shipping")).await;
    shop.expect(0..60).await;
    rolled_back.stop().await;
    assert_eq!(shop.logged("dispatch is new"), 0);
}

async fn new_consumer_says_whether_it_gets_the_history(shop: &Shop) {
    shop.declare_topic().await;
    shop.publish(0..10).await;
    let instance = shop.start(shop.orders("totals")).await;
    shop.publish(10..20).await;
    let (first, text) =
        if shop.has_history() { (0, "gets the history") } else { (10, "a queue without history") };
    shop.expect(first..20).await;
    instance.stop().await;
    assert_eq!(shop.logged(text), 1);
}

async fn start_at_new_messages_skips_only_what_precedes_the_first_start(shop: &Shop) {
    let idle = shop.declare_topic().await;
    shop.publish(0..30).await;
    let start = || shop.start(shop.orders("payments").start_at_new_messages());
    // They stop before they have received anything.
    let (first, second, third) = tokio::join!(start(), start(), start());
    tokio::join!(first.stop(), second.stop(), third.stop());
    shop.publish(30..50).await;
    let instance = start().await;
    shop.publish(50..60).await;
    shop.expect(30..60).await;
    instance.stop().await;
    if !shop.has_history() {
        return;
    }
    shop.expect_refused_rebuild("payments", "started at new messages").await;

    // As if the position had expired.
    let broker = products::connect(&shop.url).await.unwrap();
    let History::Log(unread) = broker.history(&idle).await.unwrap() else { panic!("no log") };
    let own = shop.resolved("payments");
    until("a seek", TIMEOUT, || async {
        broker.seek(&own, &unread.partitions).await.map_err(|it| it.to_string())
    })
    .await;
    shop.publish(60..70).await;
    let instance = start().await;
    shop.expect(0..70).await;
    instance.stop().await;
}

async fn rebuild_refills_a_projection_without_its_events_or_is_refused(shop: &Shop) {
    shop.declare_topic().await;
    let (first, second) = tokio::join!(shop.start(shop.orders("totals")), shop.start(shop.orders("totals")));
    shop.publish(0..40).await;
    shop.expect(0..40).await;
    if !shop.has_history() {
        shop.expect_refused_rebuild("totals", "is a queue").await;
        first.stop().await;
        return second.stop().await;
    }
    let stale = "SELECT count(*) FROM effects WHERE note = 'stale'";
    shop.database.run("UPDATE effects SET note = 'stale'").await;
    assert_eq!(shop.rebuild("totals").await.unwrap(), 40);
    shop.publish(40..50).await;
    shop.expect(0..50).await;
    assert_eq!(shop.database.number(stale).await, 0);
    tokio::join!(first.stop(), second.stop());

    // A stopped consumer is rebuilt at its next start.
    shop.publish(50..60).await;
    assert_eq!(shop.rebuild("totals").await.unwrap(), 50);
    let instance = shop.start(shop.orders("totals")).await;
    shop.expect(0..60).await;
    let rebuilds = "SELECT count(*) FROM inbox_rebuilds";
    until_eq("the end of the rebuild", TIMEOUT, || shop.database.number(rebuilds), 0).await;
    instance.stop().await;
}

test_support::test_modules!(#[tokio::test(flavor = "multi_thread")] [
    renamed_consumer_runs_beside_its_original_and_repeats_nothing,
    new_consumer_says_whether_it_gets_the_history,
    start_at_new_messages_skips_only_what_precedes_the_first_start,
    rebuild_refills_a_projection_without_its_events_or_is_refused,
] in {
    sqlqueue: super::Shop::new(super::Product::SqlQueue, false).await,
    rabbitmq: super::Shop::new(super::Product::RabbitMq, false).await,
    kafka: super::Shop::new(super::Product::Kafka, false).await,
    pulsar: super::Shop::new(super::Product::Pulsar, false).await,
    pulsar_ordered: super::Shop::new(super::Product::Pulsar, true).await,
    rocketmq: super::Shop::new(super::Product::RocketMq, false).await,
    rocketmq_ordered: super::Shop::new(super::Product::RocketMq, true).await,
} |test, shop| {
    test(&shop).await;
    shop.database.drop_schema().await;
});

#[tokio::test(flavor = "multi_thread")]
async fn rebuild_is_refused_for_a_lease_handler_and_a_topic_without_its_first_message() {
    async fn call(_: &Placed, _: Lease) -> Result<(), Failure> {
        Ok(())
    }
    let shop = Shop::new(Product::Kafka, false).await;
    let kafka = kafka_operator();
    kafka.create_topic(&shop.topic, 1, &[]).unwrap();
    let instance = shop.start(shop.orders("totals")).await;
    shop.publish(0..10).await;
    shop.expect(0..10).await;

    kafka.configure_topic(&shop.topic, &[("cleanup.policy", "compact")]).unwrap();
    shop.expect_refused_rebuild("totals", "is compacted").await;
    kafka.configure_topic(&shop.topic, &[("cleanup.policy", "delete")]).unwrap();
    kafka.delete_records(&shop.topic, 0, 1).unwrap();
    shop.expect_refused_rebuild("totals", "has deleted the first 1 messages").await;
    instance.stop().await;

    let leased = |store| Consumer::leased(store, LeaseRouter::new().event(call));
    let payments = shop.orders("payments").confirm_new_consumer().start_at_new_messages();
    Instance::start(shop.service().consumer_with(payments, leased)).await.stop().await;
    shop.expect_refused_rebuild("payments", "lease handler").await;
    shop.database.drop_schema().await;
}
