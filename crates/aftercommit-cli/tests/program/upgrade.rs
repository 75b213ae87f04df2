//! A rolling upgrade from the previous release: its program and this one share a broker and a database with data.

mod automatic_replays;
mod under_load;

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::sync::LazyLock;

use aftercommit::{Subscription, connect};
use test_servers::services::mysql::Flavor;
use test_servers::services::{kafka, pulsar, rabbitmq, rocketmq};

use crate::database::Database;
use crate::run::Home;
use crate::service::{Service, query};

const PREVIOUS_COMMIT: &str = "8a7c5ca8";

/// The first use builds it, which takes several minutes.
static PREVIOUS: LazyLock<String> = LazyLock::new(|| {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../xtask/build-previous");
    let built = Command::new(script).arg(PREVIOUS_COMMIT).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    String::from_utf8(built.stdout).unwrap().trim().to_owned()
});

/// The ledger has no unique key, which would hide a broken inbox.
const SCHEMA: &str = "CREATE TABLE accounts (id text PRIMARY KEY); INSERT INTO accounts VALUES ('open');
    CREATE TABLE ledger (id text NOT NULL, account varchar(100) NOT NULL, applied_by text NOT NULL,
    FOREIGN KEY (account) REFERENCES accounts (id))";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Release {
    Previous,
    Current,
}

use Release::{Current, Previous};

struct Deployment<'a> {
    home: Home,
    broker: &'a str,
    database: &'a str,
}

impl Deployment<'_> {
    /// The ledger's id as a number.
    fn number(&self) -> &'static str {
        if self.database.starts_with("mysql:") { "CAST(id AS signed)" } else { "CAST(id AS integer)" }
    }

    fn has_exchanges(&self) -> bool {
        self.broker.starts_with("amqp:") || self.broker.starts_with("sqlqueue:")
    }

    fn bindings(&self) -> &'static str {
        if self.has_exchanges() { "['events/order']" } else { "[]" }
    }

    /// The `destination` and `routing_key` of an outbox row, as SQL.
    fn route(&self) -> &'static str {
        if self.has_exchanges() { "'events', 'order'" } else { "'orders', ''" }
    }

    /// Each release records its name with the rows that it applies. Only the current one handles refunds.
    fn write_config(&self, release: Release) {
        let bindings = self.bindings();
        let mut config = format!(
            "consumer = 'ledger'\nsource = 'orders'\nbindings = {bindings}\nid = '/id'\n\
             retry = ['10s', '1m']\nretention = '7d'\n"
        );
        let types = if release == Current { &["order", "refund"][..] } else { &["order"] };
        for name in types {
            config += &format!(
                "[on.{name}]\nsql = \"INSERT INTO ledger VALUES (:id, :account, '{release:?}')\"\n\
                 params = {{ id.text = '/id', account.text = '/account' }}\n"
            );
        }
        fs::write(self.home.path(&format!("{release:?}.toml")), config).unwrap();
    }

    fn command(&self, release: Release, arguments: &str) -> Command {
        let program = if release == Previous { &PREVIOUS } else { env!("CARGO_BIN_EXE_aftercommit") };
        let mut command = self.home.command_of(program);
        command.env("AFTERCOMMIT_BROKER_URL", self.broker).env("AFTERCOMMIT_DATABASE_URL", self.database);
        command.args(arguments.split(' '));
        command
    }

    fn run(&self, release: Release, arguments: &str) {
        let output = self.command(release, arguments).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{release:?} {arguments}: {}\n{errors}", output.status);
    }

    fn consume(&self, release: Release) -> Service {
        let arguments = format!("consume --config {release:?}.toml");
        let mut consumer = Service::spawn(&self.home, &mut self.command(release, &arguments));
        consumer.until_logged("consuming from orders");
        consumer
    }

    fn relay(&self, release: Release) -> Service {
        Service::spawn(&self.home, &mut self.command(release, "relay"))
    }

    fn publish(&self, release: Release, event_type: &str, account: &str, ids: Range<u32>) {
        fs::write(self.home.path("lines"), String::from_iter(ids.map(|id| body(id, account) + "\n")))
            .unwrap();
        let arguments = format!("publish lines --broker {} --to orders --id /id --key /id", self.broker);
        self.run(release, &format!("{arguments} --type {event_type}"));
    }

    fn append_to_outbox(&self, ids: Range<u32>) {
        let route = self.route();
        let bytes = match self.database.split_once(':').unwrap().0 {
            "sqlite" => "blob",
            "mysql" => "binary",
            _ => "bytea",
        };
        let rows =
            ids.map(|id| format!("('order', {route}, '{id}', CAST('{}' AS {bytes}))", body(id, "open")));
        let columns = "event_type, destination, routing_key, aggregate_id, payload";
        let rows = Vec::from_iter(rows).join(", ");
        query(self.database, &format!("INSERT INTO outbox_events ({columns}) VALUES {rows}"));
    }

    fn count(&self, rows: &str) -> u32 {
        query(self.database, &format!("SELECT CAST(count(*) AS text) FROM {rows}"))[0].parse().unwrap()
    }

    fn wait_for_rows(&self, consumer: &mut Service, rows: u32) {
        consumer.until(&format!("{rows} rows"), |_| self.count("ledger") >= rows);
    }

    /// Waits until the source is empty and shuts down gracefully. Returns the consumer's summary.
    fn drain(&self, mut consumer: Service) -> String {
        let (runtime, orders) =
            (tokio::runtime::Runtime::new().unwrap(), Subscription::new("ledger", "orders"));
        let (broker, orders) = (runtime.block_on(connect(self.broker)).unwrap(), orders.unwrap());
        consumer.until("an empty source", |_| runtime.block_on(broker.lag(&orders)).unwrap() == Some(0));
        consumer.stop().lines().rfind(|line| line.contains("dead-lettered")).unwrap().to_owned()
    }
}

fn body(id: u32, account: &str) -> String {
    format!(r#"{{"id":"{id}","account":"{account}"}}"#)
}

fn applies_each_message_once(broker: &str, database: &str) {
    const REFUND: u32 = 1_000_000;
    const RETRIED: u32 = REFUND + 1;
    let deployment = Deployment { home: Home::new(), broker, database };
    [Previous, Current].into_iter().for_each(|release| deployment.write_config(release));
    query(database, SCHEMA);

    // The previous release alone leaves inbox records, published events and a dead letter.
    let mut previous = deployment.consume(Previous);
    let previous_relay = deployment.relay(Previous);
    deployment.publish(Previous, "refund", "open", REFUND..REFUND + 1);
    deployment.publish(Previous, "order", "open", 0..50);
    deployment.append_to_outbox(50..100);
    deployment.wait_for_rows(&mut previous, 100);
    previous.until_logged(&REFUND.to_string());

    // Side by side, until each consumer has taken a share.
    deployment.run(Current, "migrate");
    let (mut current, current_relay) = (deployment.consume(Current), deployment.relay(Current));
    let (mut orders, mut shares) = (100, [0, 0]);
    while shares.contains(&0) {
        assert!(
            orders < 20_000,
            "one release receives nothing: {shares:?}\n{}\n{}",
            previous.log(),
            current.log()
        );
        deployment.append_to_outbox(orders..orders + 100);
        orders += 100;
        deployment.wait_for_rows(&mut current, orders);
        shares = [Previous, Current].map(|release| {
            deployment
                .count(&format!("ledger WHERE {} >= 100 AND applied_by = '{release:?}'", deployment.number()))
        });
    }
    [current, current_relay, previous, previous_relay].into_iter().for_each(|service| drop(service.stop()));

    // A rollback: the previous release starts on the migrated tables, skips what either applied, and leaves a retry.
    let mut previous = deployment.consume(Previous);
    deployment.publish(Current, "order", "open", orders - 100..orders);
    deployment.publish(Current, "order", "missing", RETRIED..RETRIED + 1);
    previous.until("a failed attempt", |_| {
        deployment.count(&format!("inbox_attempts WHERE message_id = '{RETRIED}' AND failures > 0")) > 0
    });
    let summary = deployment.drain(previous);
    assert!(summary.contains("applied 0,") && !summary.contains("duplicates 0,"), "{summary}");
    query(database, "INSERT INTO accounts VALUES ('missing')");
    deployment.append_to_outbox(orders..orders + 10);
    orders += 10;

    // The current release alone finishes the retry, the dead letter and the waiting events.
    let (mut current, relay) = (deployment.consume(Current), deployment.relay(Current));
    deployment.publish(Previous, "order", "open", 0..100);
    deployment.run(Current, "dlq replay --source orders --consumer ledger --all");
    deployment.wait_for_rows(&mut current, orders + 2);
    let summary = deployment.drain(current);
    assert!(summary.contains("applied 12,") && !summary.contains("duplicates 0,"), "{summary}");
    assert!(summary.ends_with("dead-lettered 0"), "{summary}");
    relay.stop();

    let expected = Vec::from_iter((0..orders).chain([REFUND, RETRIED]).map(|id| id.to_string()));
    assert_eq!(query(database, &format!("SELECT id FROM ledger ORDER BY {}", deployment.number())), expected);
    assert_eq!(deployment.count("outbox_events WHERE published_at IS NULL"), 0);
}

#[test]
fn on_sqlqueue_with_sqlite() {
    let folder = Home::new();
    let [queue, database] = ["queue.db", "ledger.db"].map(|name| folder.path(name).display().to_string());
    applies_each_message_once(&format!("sqlqueue:{queue}"), &format!("sqlite:{database}"));
}

#[test]
fn on_sqlqueue_with_mysql() {
    let folder = Home::new();
    let queue = format!("sqlqueue:{}", folder.path("queue.db").display());
    crate::mysql::Database::new(Flavor::MySql).run(|database| applies_each_message_once(&queue, database));
}

#[test]
fn on_rabbitmq() {
    LazyLock::force(&PREVIOUS);
    let (node, database) = (rabbitmq::Node::start(Default::default()).unwrap(), Database::new());
    applies_each_message_once(&node.amqp_url(), &database.url());
}

#[test]
fn on_kafka() {
    LazyLock::force(&PREVIOUS);
    let (node, database) = (kafka::Node::start(Default::default()).unwrap(), Database::new());
    applies_each_message_once(&format!("kafka://{}?partitions=4", node.bootstrap()), &database.url());
}

#[test]
fn on_pulsar() {
    LazyLock::force(&PREVIOUS);
    let (node, database) = (pulsar::Node::start(Default::default()).unwrap(), Database::new());
    applies_each_message_once(&node.url(), &database.url());
}

#[test]
fn on_rocketmq() {
    LazyLock::force(&PREVIOUS);
    let (node, database) = (rocketmq::Node::start(Default::default()).unwrap(), Database::new());
    applies_each_message_once(&node.url(), &database.url());
}
