//! Two services that exchange events through minutes of random kills and outages.
//!
//! ```text
//! order service                                          inventory service
//! order + order.created ─► relay ─► order.events ─► inbox + decision + inventory.reserved | inventory.reservation-rejected
//! inbox + answer ◄─ inventory.events ◄─ relay ◄──────────────┘
//! ```
//!
//! Each database change is one transaction in that service's own schema. Every process is killed and frozen, and both
//! servers are restarted. At the end each order must have one decision and one answer, and all outboxes and queues must
//! be empty.
//!
//! A customer's events have a **sequence** and are published in that order. Kafka also delivers them in order; RabbitMQ
//! spreads them across the queue's consumers.

mod consumers;
mod events;
mod producer;
mod relay;
mod state;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use test_servers::services::postgres::Shutdown::Immediate;
use tokio::time::{Instant, sleep};

use crate::database::Database;
use crate::driver::broker::{Product, assignor};
use crate::driver::chaos::Fault::{
    Freeze, Kill, KillBroker, KillPostgres, LongFreeze, StopBroker, StopPostgres,
};
use crate::driver::chaos::{self, FaultSchedule, NETWORK, Plan};
use crate::driver::postgres::{assert_no_idle_transaction_or_deadlock, count};
use crate::driver::servers::Servers;
use crate::driver::{Driver, Soak};
use crate::until::TIMEOUT;
use producer::{CUSTOMERS, PRODUCERS};

pub(crate) const MODE: &str = "service";

/// The brokers that the services support.
pub(crate) const PRODUCTS: [Product; 2] = [Product::RabbitMq, Product::Kafka];

/// No table has a unique key for orders, which would hide duplicates from an inbox or a producer.
const ORDERS: &str = "CREATE TABLE producers (producer bigint PRIMARY KEY, made bigint NOT NULL); \
    CREATE TABLE customers (customer bigint PRIMARY KEY, sequence bigint NOT NULL); \
    CREATE TABLE orders (number bigint NOT NULL, customer bigint NOT NULL, sequence bigint NOT NULL, \
    is_reserved boolean); \
    CREATE INDEX ON orders (number); CREATE INDEX ON orders (number) WHERE is_reserved IS NULL; \
    CREATE TABLE answers (order_number bigint NOT NULL, is_reserved boolean NOT NULL)";
const INVENTORY: &str = "CREATE TABLE decisions (position bigserial, order_number bigint NOT NULL, \
    customer bigint NOT NULL, sequence bigint NOT NULL, is_reserved boolean NOT NULL)";

/// Relays of each outbox, and consumers of each service.
const EACH: usize = 2;

#[derive(Clone, Copy)]
pub(crate) enum Faults {
    Random(Plan),
    /// The broker is killed for this long, which must not spend relay attempts or cause busy-looping.
    BrokerOutage(Duration),
}

struct Services {
    driver: Arc<Driver>,
    faults: Faults,
    servers: Servers,
    orders: Database,
    inventory: Database,
    /// Whether a customer's events are handled in sequence, even with several consumers.
    keeps_order: bool,
}

pub(crate) async fn start(driver: Arc<Driver>, product: Product, faults: Faults) -> Box<dyn Soak> {
    let is_kafka = product == Product::Kafka;
    // On RabbitMQ, each queue is bound to all events of the exchange with the same name.
    let subscriptions = consumers::subscriptions()
        .map(|it| if is_kafka { it } else { it.clone().with_binding(it.source, "#") });
    let servers = Servers::start(product, subscriptions.into()).await;
    let orders = servers.postgres.schema("orders").await;
    let inventory = servers.postgres.schema("inventory").await;
    let tables = format!(
        "{ORDERS}; INSERT INTO producers SELECT n, 0 FROM generate_series(0, {PRODUCERS} - 1) AS n; \
         INSERT INTO customers SELECT n, 0 FROM generate_series(0, {CUSTOMERS} - 1) AS n"
    );
    orders.run(&tables).await;
    inventory.run(INVENTORY).await;

    let url = if is_kafka {
        let seed = if let Faults::Random(plan) = faults { plan.seed } else { 0 };
        let (addr, assignor) = (servers.broker.proxies[0].addr(), assignor(seed));
        // The session timeout is shorter than some freezes.
        format!("kafka://{addr}?assignor={assignor}&session_timeout=2000&drain=5000&max_poll_interval=20000")
    } else {
        servers.broker.proxied_url.clone()
    };
    let add = |name: String, db: &Database, role: &str, argument: &str| {
        driver.fleet.add(name, &[MODE, &servers.postgres.proxied_url(db), db.schema(), role, argument]);
    };
    for number in 0..PRODUCERS {
        add(format!("producer-{number}"), &orders, producer::ROLE, &number.to_string());
    }
    for number in 0..EACH {
        add(format!("order-relay-{number}"), &orders, relay::ROLE, &url);
        add(format!("inventory-{number}"), &inventory, consumers::INVENTORY, &url);
        add(format!("inventory-relay-{number}"), &inventory, relay::ROLE, &url);
        add(format!("orders-{number}"), &orders, consumers::ORDERS, &url);
    }
    Box::new(Services { driver, faults, servers, orders, inventory, keeps_order: is_kafka })
}

#[async_trait]
impl Soak for Services {
    async fn inject(&self) {
        match self.faults {
            Faults::Random(plan) => self.random_faults(plan).await,
            Faults::BrokerOutage(downtime) => self.broker_outage(downtime).await,
        }
    }

    async fn drain(&self) {
        self.driver.fleet.stop(0..usize::try_from(PRODUCERS).expect("a small count")).await;
        let orders = self.orders.number("SELECT count(*) FROM orders").await.try_into().expect("a count");
        self.driver.drain(orders, TIMEOUT, || count(&self.orders, "answers")).await.expect("all answers");
    }

    async fn is_drained(&self) -> Result<(), String> {
        for db in [&self.orders, &self.inventory] {
            let left = db.number("SELECT count(*) FROM outbox_events WHERE status <> 'published'").await;
            if left > 0 {
                return Err(format!("{left} events are in the outbox of {}", db.schema()));
            }
        }
        for subscription in &self.servers.subscriptions {
            if let count @ 1.. = self.servers.count_dead_letters(subscription).await? {
                return Err(format!("{} has {count} dead letters", subscription.source));
            }
        }
        self.servers.is_drained().await
    }

    async fn verdict(&self) -> String {
        // Any message that the consumers left unacknowledged would remain.
        self.driver.until("nothing is redelivered", TIMEOUT, || self.is_drained()).await;
        let mut reclaimed = 0;
        for db in [&self.orders, &self.inventory] {
            assert_no_idle_transaction_or_deadlock(db).await;
            reclaimed += db.number("SELECT count(*) FROM outbox_events WHERE claims > 1").await;
        }
        let state = state::read(self).await;
        self.driver.assert_no_findings(&state.findings());
        let reserved = state.decisions.iter().filter(|decided| decided.is_reserved).count();
        format!(
            "{} orders = {reserved} reservations + {} rejections = {} answers; {reclaimed} events were claimed more than once",
            state.orders.len(),
            state.decisions.len() - reserved,
            state.answers.len(),
        )
    }
}

impl Services {
    async fn random_faults(&self, plan: Plan) {
        self.wait_for_answers(1).await;
        let slow: &[_] = if plan.is_long() { &[LongFreeze] } else { &[] };
        let schedule = FaultSchedule {
            small: [&[Kill; 5][..], &[Freeze; 2], &NETWORK].concat(),
            large: [&[KillBroker, KillPostgres, StopBroker, StopPostgres(Immediate)][..], slow].concat(),
            large_interval: if plan.is_long() { 6000..18_000 } else { 4000..8000 },
            frozen: 300..4500,
            small_interval: 100..1200,
        };
        let progress = || async {
            let counts = [
                count(&self.orders, "orders").await,
                count(&self.inventory, "decisions").await,
                count(&self.orders, "answers").await,
            ];
            let [orders, decisions, answers] =
                counts.map(|it| it.map_or("?".to_owned(), |it| it.to_string()));
            (counts[0], format!("{orders} orders, {decisions} decided, {answers} answered"))
        };
        chaos::inject(&self.driver, &self.servers, plan, &schedule, progress).await;
    }

    async fn broker_outage(&self, downtime: Duration) {
        let (fleet, broker) = (&self.driver.fleet, &self.servers.broker);
        self.wait_for_answers(100).await;
        broker.kill().await;
        let (since, used) = (Instant::now(), fleet.used("relay").await);
        while since.elapsed() < downtime {
            sleep(Duration::from_secs(1)).await;
            fleet.check_running();
            let spent = count(&self.orders, "outbox_events WHERE attempts > 0 OR outcome = 'failed'").await;
            assert_eq!(spent, Some(0), "events that spent an attempt during the outage");
        }
        let (took, used) = (since.elapsed(), fleet.used("relay").await - used);
        self.driver.log(format!("in {took:.1?}, the relays used {used:.1?} of CPU time"));
        assert!(used < took / 10, "{used:?} of CPU time within {took:?}");
        broker.start_again().await;
    }

    /// Lets the faults hit running services, even on a slow machine.
    async fn wait_for_answers(&self, wanted: usize) {
        let poll = || async {
            let answers = count(&self.orders, "answers").await.ok_or("PostgreSQL is unavailable")?;
            if answers >= wanted { Ok(()) } else { Err(format!("{answers} answered")) }
        };
        self.driver.until(&format!("{wanted} answers"), TIMEOUT, poll).await;
    }
}

/// One process of a service: `DATABASE-URL SCHEMA ROLE ARGUMENT`, as [`start`] starts it.
pub(crate) async fn main(args: &[String]) -> ExitCode {
    let [database, schema, role, argument] = args else { panic!("expected 4 arguments: {args:?}") };
    let db = Database::existing(database, schema);
    match role.as_str() {
        producer::ROLE => producer::main(&db, argument.parse().expect("a number")).await,
        relay::ROLE => relay::main(&db, argument).await,
        consumers::INVENTORY => consumers::inventory(&db, argument).await,
        consumers::ORDERS => consumers::orders(&db, argument).await,
        other => panic!("no such role: {other}"),
    }
}
