//! The schemas, processes and servers of both services.

use std::fmt;
use std::sync::Arc;

use super::super::fleet::{Fleet, Role};
use super::super::servers::{Servers, query_one};
use super::super::{Plan, Product};
use super::topology::Topology;
use super::{consumers, kafka, producer, rabbitmq, relay};
use crate::database::Database;
use crate::node;
use crate::until::{TIMEOUT, until};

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

pub(super) struct Environment {
    pub(super) topology: Box<dyn Topology>,
    pub(super) servers: Arc<Servers>,
    /// The order service's database. It bypasses the proxy, for assertions.
    pub(super) orders: Database,
    /// The inventory service's.
    pub(super) inventory: Database,
}

impl Environment {
    pub(super) async fn open(plan: &Plan) -> Self {
        let (topology, postgres) = tokio::join!(topology(plan), node::postgres(""));
        let orders = Database::create(&postgres.url(), "orders").await;
        let inventory = Database::create(&postgres.url(), "inventory").await;
        orders.run(ORDERS).await;
        let (producers, customers) = (producer::PRODUCERS, producer::CUSTOMERS);
        orders
            .run(&format!(
                "INSERT INTO producers SELECT n, 0 FROM generate_series(0, {producers} - 1) AS n; \
                 INSERT INTO customers SELECT n, 0 FROM generate_series(0, {customers} - 1) AS n"
            ))
            .await;
        inventory.run(INVENTORY).await;
        let servers = Arc::new(Servers::new(topology.server(), postgres));
        Self { topology, servers, orders, inventory }
    }

    /// All processes, the producers first.
    pub(super) fn roles(&self) -> Vec<Role> {
        let role = |name: String, db: &Database, role: &str, argument: &str| {
            let db = self.servers.proxied(db);
            let command = ["service", &db.url(), db.schema(), role, argument].map(str::to_owned).to_vec();
            Role { name, command }
        };
        let (orders, inventory, url) = (&self.orders, &self.inventory, self.topology.url());
        let producers = (0..producer::PRODUCERS)
            .map(|number| role(format!("producer-{number}"), orders, producer::ROLE, &number.to_string()));
        let others = (0..EACH).flat_map(|number| {
            [
                role(format!("order-relay-{number}"), orders, relay::ROLE, &url),
                role(format!("inventory-{number}"), inventory, consumers::INVENTORY, &url),
                role(format!("inventory-relay-{number}"), inventory, relay::ROLE, &url),
                role(format!("orders-{number}"), orders, consumers::ORDERS, &url),
            ]
        });
        producers.chain(others).collect()
    }

    /// Waits for this many answers, so that faults hit running services even on a slow machine.
    pub(super) async fn wait_for_answers(&self, fleet: &Fleet, answers: usize) {
        until(&format!("{answers} answers"), TIMEOUT, || async {
            fleet.check_running().await;
            let counts = self.counts().await.ok_or("PostgreSQL is unavailable")?;
            if counts.answers >= answers { Ok(()) } else { Err(counts.to_string()) }
        })
        .await;
    }

    /// The progress so far; `None` while PostgreSQL is unavailable.
    pub(super) async fn counts(&self) -> Option<Counts> {
        let (orders, inventory) = (self.orders.schema(), self.inventory.schema());
        let sql = format!(
            "SELECT (SELECT count(*) FROM {orders}.orders), (SELECT count(*) FROM {inventory}.decisions), \
             (SELECT count(*) FROM {orders}.answers)"
        );
        let (orders, decisions, answers): (i64, i64, i64) = query_one(&self.orders, &sql).await?;
        let [orders, decisions, answers] =
            [orders, decisions, answers].map(|count| usize::try_from(count).expect("not negative"));
        Some(Counts { orders, decisions, answers })
    }
}

async fn topology(plan: &Plan) -> Box<dyn Topology> {
    match plan.product {
        Product::RabbitMq => Box::new(rabbitmq::RabbitMq::start().await),
        Product::Kafka => Box::new(kafka::Kafka::start(plan.seed).await),
        Product::Pulsar | Product::RocketMq => panic!("the services soak supports only RabbitMQ and Kafka"),
    }
}

/// The row counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counts {
    pub(super) orders: usize,
    pub(super) decisions: usize,
    pub(super) answers: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { orders, decisions, answers } = self;
        write!(f, "{orders} orders, {decisions} decided, {answers} answered")
    }
}
