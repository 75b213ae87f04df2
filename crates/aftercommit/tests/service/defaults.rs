//! What a service sets up, and how each default is changed.

use std::sync::Arc;
use std::time::Duration;

use aftercommit::core::driver::chain;
use aftercommit::core::{BrokerError, ConsumerName, Finding, Source};
use aftercommit::inbox::driver::RetentionStore as _;
use aftercommit::memory::MemoryBroker;
use aftercommit::{
    Broker, Consumer, Destination, Message, Outgoing, Publisher, Retention, RetryPolicy, Service,
    Subscription,
};
use async_trait::async_trait;

use crate::fixture::{APPLIED, Fixture, STORED, eventually, handler, orders, while_running};

const DAY: Duration = Duration::from_hours(24);

#[tokio::test]
async fn only_an_ordered_consumer_keeps_a_key_behind_its_dead_letter() {
    let it = Fixture::new().await;
    let service =
        it.service().consumer(orders("mail").unordered(), handler()).consumer(orders("stock"), handler());
    while_running(service.relay(), async {
        it.append("a-poison").await;
        it.wait_for_rows(STORED, &["mail a-poison dead", "stock a-poison dead"]).await;
        it.append("a2").await;
        it.append("b1").await;
        it.wait_for_rows(STORED, &["mail a-poison dead", "stock a-poison dead", "stock a2 waiting"]).await;
        it.wait_for_rows(APPLIED, &["mail a2", "mail b1", "stock b1"]).await;
    })
    .await;
}

#[tokio::test]
async fn outage_is_survived_unless_the_consumer_replaces_the_breaker() {
    let it = Fixture::new().await;
    let once = |name| orders(name).with_retry(RetryPolicy::new([Duration::from_millis(1)]).unwrap());
    let service = it
        .service()
        .consumer_with(once("default"), |store| Consumer::new(store, handler()).circuit_breaker_threshold(1))
        .consumer_with(once("own"), |store| Consumer::new(store, handler()).circuit_breaker_if(|_| false));
    let handle = service.handle();
    while_running(service.relay(), async {
        it.append("a-outage").await;
        eventually(async || handle.not_ready().concat().starts_with("circuit breaker: default"), true).await;
        it.wait_for_rows(STORED, &["default a-outage retrying", "own a-outage dead"]).await;
        assert_eq!(handle.not_serving(), [""; 0]);
    })
    .await;
}

#[tokio::test]
async fn failures_can_stay_at_the_broker() {
    let it = Fixture::new().await;
    while_running(
        it.service().consumer(orders("mail"), handler()).failures_in_database(false).relay(),
        async {
            it.append("a-poison").await;
            eventually(async || it.broker.depth("orders.mail.mail.dead").unwrap().ready, 1).await;
        },
    )
    .await;
}

#[tokio::test]
async fn relay_waits_for_a_missing_binding_of_its_own_consumer() {
    let it = Fixture::new().await;
    let service = it.service().consumer(orders("mail"), handler()).consumer(orders("stock"), handler());
    let handle = service.handle();
    while_running(service.relay_with(|relay| relay.check_every(Duration::from_millis(50))), async {
        it.broker.unbind("orders", "orders.stock");
        eventually(async || handle.not_ready().concat().starts_with("routes: stock"), true).await;
        it.append("a1").await;
        it.broker.declare(&orders("stock")).await.unwrap();
        it.wait_for_rows(APPLIED, &["mail a1", "stock a1"]).await;
    })
    .await;
}

#[tokio::test]
async fn wrong_setup_is_refused_with_its_fix() {
    let it = Fixture::new().await;
    let mail = || it.service().consumer(orders("mail"), handler());
    let log = Service::with_broker(it.store.clone(), Arc::new(Log(it.broker.connect())));
    for (service, expected) in [
        (it.service(), "add a consumer"),
        (mail().consumer(orders("mail"), handler()), "one Router"),
        (mail().consumer(Subscription::new("stock", "orders.mail").unwrap(), handler()), "its own queue"),
        (
            log.consumer(orders("mail").with_binding("refunds", "a"), handler()),
            "without with_event or with_binding",
        ),
        (Service::new(it.store.clone(), "ampq://me:hunter2@localhost").relay(), "unsupported broker URL"),
        (mail().migrate(false), "migrate"),
        (it.service().consumer(orders("new"), handler()).declare(false), "orders.new"),
    ] {
        let (handle, debug) = (service.handle(), format!("{service:?}"));
        let error = service.shutdown_on(std::future::pending()).run().await.unwrap_err();
        assert!(chain(&error).contains(expected) && !error.is_retryable(), "{}", chain(&error));
        assert!(!format!("{debug} {error:?}").contains("hunter2") && !handle.started().await);
    }
}

#[tokio::test]
async fn inbox_records_outlast_every_source_of_their_consumer() {
    let topic = |name, days| Subscription::topic(name, days).unwrap();
    for prunes in [true, false] {
        let it = Fixture::new().await;
        let service = Service::with_broker(it.store.clone(), Arc::new(Log(it.broker.connect())))
            .consumer(topic("short", "1"), handler())
            .consumer(topic("long", "30"), handler())
            .consumer(topic("slow", "2").with_retry(RetryPolicy::new([5 * DAY]).unwrap()), handler())
            .consumer(topic("both", "3"), handler())
            .consumer(topic("both", "unlimited"), handler())
            .consumer_with(topic("own", "40"), |store| {
                Consumer::new(store, handler()).retention(Retention::days(2))
            });
        let days = |days| prunes.then_some(DAY * days);
        while_running(service.prune(prunes).shutdown_on(std::future::pending()), async {
            for (name, expected) in [
                ("short", vec![days(1 + 7)]),
                ("long", vec![days(30 + 7)]),
                ("slow", vec![days(10)]),
                ("both", vec![None, None]),
                ("own", vec![Some(2 * DAY)]),
            ] {
                let name = ConsumerName::new(name).unwrap();
                let recorded = async || {
                    Vec::from_iter(it.store.progress(&name).await.unwrap().iter().map(|it| it.retention))
                };
                eventually(recorded, expected).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn inbox_records_outlast_the_relays_published_events() {
    for (published, expected) in [(Some(DAY), Some(10 * DAY)), (Some(30 * DAY), Some(33 * DAY)), (None, None)]
    {
        let it = Fixture::new().await;
        let service = Service::with_broker(it.store.clone(), Arc::new(Log(it.broker.connect())))
            .consumer(Subscription::topic("billing", "3").unwrap(), handler())
            .relay_with(|relay| relay.keep_published(published));
        while_running(service.shutdown_on(std::future::pending()), async {
            let name = ConsumerName::new("billing").unwrap();
            let recorded = async || {
                Vec::from_iter(it.store.progress(&name).await.unwrap().iter().map(|it| it.retention))
            };
            eventually(recorded, vec![expected]).await;
        })
        .await;
    }
}

/// A broker without routing, whose topics are named for the days that they keep messages.
struct Log(MemoryBroker);

#[async_trait]
impl Broker for Log {
    fn product(&self) -> &'static str {
        "kafka"
    }

    async fn replay_window(&self, subscription: &Subscription) -> Result<Option<Duration>, BrokerError> {
        Ok(subscription.source.parse().ok().map(|days: u32| DAY * days))
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        assert_eq!(subscription.bindings, []);
        self.0.declare(subscription).await
    }

    async fn check(&self, subscription: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        self.0.check(subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.0.source(subscription).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        self.0.publisher().await
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.0.again(subscription, message, after)
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.0.dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.0.dead_letters(subscription).await
    }
}
