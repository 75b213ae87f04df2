//! One consumer with a database and a topic of its own.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aftercommit::Service;
use aftercommit::admin::Admin;
use aftercommit::admin::status::{Finding, Kind};
use aftercommit_core::{Broker, Destination, EventType, Failure, Message, Outgoing, Subscription};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::{Consumer, Router};
use aftercommit_sql::PgInbox;
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgConnection;
use test_servers::services::postgres;

use crate::instance::Instance;

#[derive(Serialize, Deserialize)]
pub(crate) struct Placed(pub(crate) u32);

impl EventType for Placed {
    const TOPIC: &str = "orders";
    const TYPE: &str = "placed";
}

async fn project(db: &mut PgConnection, order: &Placed) -> Result<(), Failure> {
    effect(db, &order.0.to_string(), "").await
}

pub(crate) fn order(number: u32) -> Message {
    let id = number.to_string();
    Message::new(id.clone()).with_id(id.clone()).with_key(id).with_type(Placed::TYPE)
}

pub(super) fn consumer(store: PgInbox) -> Consumer<PgInbox> {
    Consumer::new(store, Router::new().event(project))
}

pub(super) struct Shop {
    pub(super) product: Product,
    pub(super) url: String,
    pub(super) topic: String,
    pub(super) database: Database,
}

impl Shop {
    /// On the shared broker.
    pub(super) async fn new(product: Product) -> Self {
        Self::at(product, product.url("")).await
    }

    pub(super) async fn at(product: Product, url: String) -> Self {
        test_support::logs::capture();
        let database = Database::create(&postgres::url().unwrap(), "sources").await;
        Self { product, url, topic: format!("sources-{}", unique_suffix()), database }
    }

    pub(super) fn subscription_of(&self, consumer: &str) -> Subscription {
        let subscription = match self.product {
            Product::RabbitMq => Subscription::topic(consumer, &self.topic),
            _ => Subscription::new(consumer, &self.topic),
        };
        subscription.unwrap().unordered()
    }

    pub(super) fn subscription(&self) -> Subscription {
        self.subscription_of("billing")
    }

    pub(super) fn destination(&self) -> Destination {
        Destination::new(&self.topic).with_routing_key(Placed::TYPE)
    }

    /// A new client each time, as another process would have.
    pub(super) async fn broker(&self) -> Arc<dyn Broker> {
        products::connect(&self.url).await.unwrap()
    }

    pub(super) fn service(&self, url: &str) -> Service<PgInbox> {
        Service::new(self.database.inbox(), url).shutdown_on(std::future::pending())
    }

    pub(super) async fn start(&self) -> Instance {
        Instance::start(self.service(&self.url).consumer_with(self.subscription(), consumer)).await
    }

    pub(super) async fn start_checking_every(&self, time: Duration) -> Instance {
        let build = |store| consumer(store).check_every(time).lag_every(Some(time));
        Instance::start(self.service(&self.url).consumer_with(self.subscription(), build)).await
    }

    pub(super) async fn declare(&self, subscription: &Subscription) {
        // A deletion may still be in progress.
        until("the declaration", TIMEOUT, || async {
            self.broker().await.declare(subscription).await.map_err(|error| error.to_string())
        })
        .await;
    }

    pub(super) fn delete_source(&self) {
        self.product.delete(&self.subscription().source);
    }

    pub(super) async fn publish(&self, orders: Range<u32>) {
        let publisher = self.broker().await.publisher().await.unwrap();
        for number in orders {
            // RocketMQ's proxy remembers a deleted topic for a while.
            until("a publish", TIMEOUT, || async {
                let outgoing = Outgoing::new(self.destination(), order(number));
                publisher.publish(outgoing).await.map_err(|error| error.to_string())
            })
            .await;
        }
    }

    /// Waits until exactly these orders have one effect each.
    pub(super) async fn expect(&self, orders: impl Iterator<Item = u32>) {
        let ids = Vec::from_iter(orders.map(|order| order.to_string()));
        self.database.expect_one_effect_each(&ids, TIMEOUT).await;
    }

    pub(super) async fn findings(&self) -> Vec<Finding> {
        let store = self.database.inbox();
        let findings = Admin::new(store.clone(), store.outbox()).unwrap().status().await.unwrap().findings;
        store.pool().close().await;
        findings
    }

    pub(super) async fn count(&self, kind: Kind) -> usize {
        self.findings().await.iter().filter(|finding| finding.kind == kind).count()
    }

    pub(super) async fn until_finding(&self, kind: Kind) {
        until(kind.as_str(), TIMEOUT, || async {
            let findings = self.findings().await;
            findings.iter().any(|it| it.kind == kind).then_some(()).ok_or(format!("{findings:?}"))
        })
        .await;
    }

    pub(super) async fn until_no_lag(&self) {
        let broker = self.broker().await;
        until("no lag", TIMEOUT, || async {
            match broker.lag(&self.subscription()).await {
                Ok(Some(0)) => Ok(()),
                lag => Err(format!("{lag:?}")),
            }
        })
        .await;
    }
}
