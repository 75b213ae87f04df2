//! The examples have fixed topic names, so each test has a private node or virtual host.

use std::process::Command;
use std::time::Duration;

use aftercommit::Subscription;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Connection, PgConnection};
use test_servers::services::{kafka, postgres, pulsar, rabbitmq, rocketmq};
use test_servers::until::until;

use crate::process::{Process, Project};
use crate::scenarios::{self, block_on};

/// Generous timeouts for a busy machine.
const TIMEOUTS: &str = "request_timeout=60000&publish_deadline=60000&close_within=25000";

/// `all_acknowledged` is called after `inventory` has stopped.
fn every_example(project: &Project, all_acknowledged: impl FnOnce() -> bool) {
    scenarios::publishing_first(project);
    scenarios::reservations(project);
    assert!(all_acknowledged());
    scenarios::router(project);
    scenarios::shop(project);
}

#[test]
fn every_example_works_on_kafka() {
    let node = kafka::Node::start(kafka::NodeOptions::default()).unwrap();
    let url = format!("kafka://{}?partitions=4&session_timeout=20000&{TIMEOUTS}", node.bootstrap());
    every_example(&Project::new(url), || {
        let lag = node.operator().unwrap().lag("orders.inventory-service", "orders").unwrap();
        lag.len() == 4 && lag.values().all(|lag| lag.offsets() == 0)
    });
}

#[test]
fn every_example_works_on_pulsar() {
    let node = pulsar::Node::start(pulsar::NodeOptions::default()).unwrap();
    let url = format!("{}&partitions=4&connect_timeout=60000&{TIMEOUTS}", node.url());
    every_example(&Project::new(url), || {
        let backlog = node.operator().backlog("orders", "inventory-service").unwrap();
        (backlog.entries, backlog.unacked) == (0, 0)
    });
}

#[test]
fn every_example_works_on_rocketmq() {
    let node = rocketmq::Node::start(rocketmq::NodeOptions::default()).unwrap();
    every_example(
        &Project::new(format!("{}&request_timeout=60000&publish_deadline=60000", node.url())),
        || {
            let depth = node.operator().depth("orders", "orders--inventory-service").unwrap();
            (depth.ready, depth.unsettled) == (0, 0)
        },
    );
}

#[test]
fn every_example_works_on_rabbitmq() {
    let host = VirtualHost::new();
    every_example(&Project::new(host.url()), || host.is_empty("orders.inventory-service"));
}

#[test]
fn getting_started_works_on_rabbitmq() {
    let host = VirtualHost::new();
    scenarios::getting_started(&Project::new(host.url()));
}

/// Starts the README's consumer on a broker or else on its database, publishes 200 orders with duplicates, and expects one parcel for each.
fn readme_consumer(host: Option<&VirtualHost>, unknown_events: i64, publish: impl FnOnce(&Project)) {
    let database = Database::new();
    let project = Project::new(host.map_or_else(|| database.url(), VirtualHost::url));
    Database::execute(&database.url(), "CREATE TABLE parcels (order_id text)".into());
    let mut command = project.command("consumer", &[]);
    if host.is_none() {
        command.env_remove("BROKER_URL");
    }
    let consumer = Process::start(command.env("DATABASE_URL", database.url()));
    let logs = include_str!("../../../README.md").split("```text\nINFO ").nth(1).unwrap();
    for line in logs.split_once("\n```").unwrap().0.split("\nINFO ") {
        let line = Vec::from_iter(line.split_whitespace()).join(" ");
        consumer.wait_for(&if host.is_some() { line.replace("pgqueue", "rabbitmq") } else { line });
    }
    publish(&project);
    until("200 orders", || database.count("(SELECT DISTINCT order_id FROM parcels) orders") == 200);
    consumer.stop("TERM");
    assert_eq!((database.count("parcels"), database.count("inbox_messages")), (200, 200 + unknown_events));
    let is_empty = host.map_or_else(
        || database.count("aftercommit_queue_messages") == 0,
        |host| host.is_empty("orders.shipping"),
    );
    assert!(is_empty, "every message is acknowledged");
}

#[test]
fn readme_consumer_writes_a_parcel_for_each_order() {
    readme_consumer(None, 0, |project| project.publish_with_duplicates(200));
}

/// Publishes an event of an unknown type and 200 orders, and resends the first 50 of them. The last message is a new order.
const PIKA: &str = r#"
import json, sys, pika
channel = pika.BlockingConnection(pika.URLParameters(sys.argv[1].split("?")[0])).channel()
channel.confirm_delivery()
unknown = pika.BasicProperties(message_id="unknown", type="order.viewed", delivery_mode=2)
channel.basic_publish("orders", "order.viewed", "{}", unknown, mandatory=True)
for n in [*range(100), *range(50), *range(100, 200)]:
    properties = pika.BasicProperties(message_id=f"event-{n}", type="order.placed", delivery_mode=2)
    body = json.dumps({"order_id": f"order-{n}"})
    channel.basic_publish("orders", "order.placed", body, properties, mandatory=True)
channel.connection.close()
"#;

#[test]
fn readme_consumer_applies_each_order_from_pika_once() {
    readme_consumer(Some(&VirtualHost::new()), 1, |project| {
        let mut python = Command::new(test_servers::python::with_clients().unwrap());
        assert!(python.args(["-c", PIKA, &project.broker]).status().unwrap().success());
    });
}

fn unique_name() -> String {
    format!("examples_{}", uuid::Uuid::new_v4().simple())
}

struct VirtualHost(String);

impl VirtualHost {
    fn new() -> Self {
        let name = unique_name();
        rabbitmq::operator().unwrap().create_vhost(&name).unwrap();
        Self(name)
    }

    fn url(&self) -> String {
        let url = rabbitmq::url().unwrap();
        let server = url.split('/').take(3).collect::<Vec<_>>().join("/");
        format!("{server}/{}?connection_timeout=60000", self.0)
    }

    fn is_empty(&self, queue: &str) -> bool {
        block_on(async {
            let broker = aftercommit::connect(&self.url()).await.unwrap();
            let mut source = broker.source(&Subscription::new("test", queue).unwrap()).await.unwrap();
            let received = tokio::time::timeout(Duration::from_millis(500), source.recv(100)).await;
            source.close().await.unwrap();
            received.is_err()
        })
    }
}

impl Drop for VirtualHost {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            rabbitmq::operator().unwrap().delete_vhost(&self.0).unwrap();
        }
    }
}

pub(crate) struct Database(String);

impl Database {
    pub(crate) fn new() -> Self {
        let name = unique_name();
        Self::execute(&postgres::url().unwrap(), format!("CREATE DATABASE {name}"));
        Self(name)
    }

    pub(crate) fn execute(url: &str, sql: String) {
        block_on(async {
            let db = PgConnection::connect(url).await;
            let mut db = db.expect("PostgreSQL is unavailable: run `cargo xtask services up`");
            sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut db).await.unwrap();
        });
    }

    pub(crate) fn url(&self) -> String {
        format!("{}/{}", postgres::url().unwrap().rsplit_once('/').unwrap().0, self.0)
    }

    pub(crate) fn count(&self, table: &str) -> i64 {
        block_on(async {
            let mut db = PgConnection::connect(&self.url()).await.unwrap();
            let sql = AssertSqlSafe(format!("SELECT count(*) FROM {table}"));
            sqlx::query_scalar(sql).fetch_one(&mut db).await.unwrap()
        })
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            Self::execute(&postgres::url().unwrap(), format!("DROP DATABASE {} WITH (FORCE)", self.0));
        }
    }
}
