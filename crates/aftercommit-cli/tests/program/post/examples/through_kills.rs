//! The examples keep one effect per message, in key order and without an operator, whichever process fails.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use test_servers::ports::{Reserved, reserve};
use test_servers::services::postgres::{Node, NodeOptions, Shutdown};
use test_servers::services::{kafka, pulsar, rocketmq};
use test_servers::until::TIMEOUT;

use super::proxy::Proxy;
use super::{Example, Language, Requests};
use crate::database::Database;
use crate::servers::Servers;
use crate::service::{Service, eventually_within, query};

const KEYS: u32 = 7;
const ROUNDS: u32 = 12;
const PER_ROUND: u32 = 40;
const QUEUE_FILE: &str = "sqlqueue:queue.db?visibility=3";

/// Each round also resends a quarter of the previous one.
fn orders_of(round: u32) -> Range<u32> {
    (round * PER_ROUND).saturating_sub(PER_ROUND / 4)..(round + 1) * PER_ROUND
}

impl Example {
    fn recover_quickly(&self) {
        let retries = ["'1s'"; 50].join(", ");
        self.configure(&format!("lease = '3s'\nretry = [{retries}]"));
    }

    fn consuming_sidecar(&self, port: &Reserved) -> Service {
        let mut sidecar = self.sidecar(port);
        sidecar.until_logged("consuming from");
        sidecar
    }

    fn publish(&self, orders: Range<u32>) {
        let lines = orders
            .map(|n| format!("{{\"orderId\": \"o.é:{n}\", \"sku\": \"{}\", \"qty\": {n}}}\n", n % KEYS));
        self.home.write("orders.jsonl", String::from_iter(lines));
        self.publish_file();
    }

    fn needs_an_operator(&self) -> bool {
        self.count("inbox_failures WHERE state = 'dead'") + self.count("inbox_pauses") > 0
    }

    /// Fails as soon as there is a dead letter or a pause.
    fn until(&self, condition: impl Fn() -> bool) {
        let has_ended = eventually_within(300, || self.needs_an_operator() || condition());
        assert!(has_ended && !self.needs_an_operator(), "{}", self.logs());
    }

    fn until_shipped(&self, orders: u32) {
        self.until(|| self.count("parcels") >= orders && self.count("inbox_failures") == 0);
    }

    fn assert_one_effect_in_order(&self) {
        let total = ROUNDS * PER_ROUND;
        self.until_shipped(total);
        let reserved = query(&self.database, "SELECT CAST(qty AS text) FROM reservations ORDER BY sku, id");
        let expected = (0..KEYS).flat_map(|key| (key..total).step_by(KEYS as usize)).map(|n| n.to_string());
        assert_eq!(reserved, Vec::from_iter(expected));
        assert_eq!(self.count("parcels"), total);
        assert_eq!(self.count("(SELECT DISTINCT order_id FROM parcels) AS p"), total);
        assert_eq!(self.count("outbox_events"), total);
        if self.requests == Requests::Batched {
            // The records of one batch have the same time.
            let times = self.count("(SELECT DISTINCT processed_at FROM inbox_messages) AS t");
            assert!(times < self.count("inbox_messages"), "no request had several messages");
        }
    }
}

/// Three applications, each with its sidecar. A frozen application's requests time out, and commit when it continues.
fn keeps_one_effect_in_order(language: Language, broker: &str, requests: Requests) {
    let example = Example::new(language, broker, requests);
    example.recover_quickly();
    example.configure("timeout = '1s'");
    if let Some(topic) = example.server.as_ref().map(Database::name).filter(|_| !broker.starts_with("amqp")) {
        example.edit("topics = \"orders\"", &format!("topics = '{topic}'"));
        example.replace("app.js", "'orders'", &format!("'{topic}'"));
    }
    let ports = [(); 3].map(|()| reserve().unwrap());
    let mut applications = ports.each_ref().map(|port| example.application(port));
    let mut sidecars = ports.each_ref().map(|port| example.consuming_sidecar(port));
    let mut random = StdRng::seed_from_u64(1);
    let timeouts = || example.logs().matches("no response within").count();
    for round in 0..ROUNDS {
        if round % 4 == 1 {
            let before = timeouts();
            applications.iter().for_each(|application| application.signal(Signal::STOP));
            example.publish(orders_of(round));
            // A frozen application may have SQLite's write lock, without which no sidecar proceeds.
            eventually_within(10, || timeouts() > before);
            applications.iter().for_each(|application| application.signal(Signal::CONT));
            continue;
        }
        example.publish(orders_of(round));
        let reached = round * PER_ROUND + random.random_range(1..PER_ROUND / 2);
        example.until(|| example.count("reservations") >= reached);
        let victim = random.random_range(0..3);
        applications[victim].signal(Signal::KILL);
        applications[victim] = example.application(&ports[victim]);
        let victim = random.random_range(0..3);
        sidecars[victim].signal(Signal::KILL);
        sidecars[victim] = example.sidecar(&ports[victim]);
    }
    example.assert_one_effect_in_order();
    assert!(timeouts() > 0);
}

/// Two applications that commit asynchronously, behind a proxy. Each fault occurs between a commit and its response.
fn keeps_one_effect_in_order_through_database_crashes(requests: Requests) {
    // An asynchronous commit stays in memory until a synchronous one follows it.
    let extra_config = "wal_writer_delay = 10s\nwal_writer_flush_after = 1GB\nmax_connections = 200";
    let database = Node::start(NodeOptions { extra_config }).unwrap();
    let example = Example::on_database(database.url(), QUEUE_FILE, requests);
    example.recover_quickly();
    example.replace("app.js", "new pg.Pool({", "new pg.Pool({ options: '-c synchronous_commit=off',");
    let proxy = Proxy::default();
    let ports = [(); 2].map(|()| reserve().unwrap());
    let proxied = ports.each_ref().map(|port| proxy.listen(port));
    let mut applications = ports.each_ref().map(|port| example.listening_application(port));
    let mut sidecars = proxied.each_ref().map(|port| example.consuming_sidecar(port));
    let publish_until_a_success = |orders: Range<u32>| {
        let success = proxy.intercept_next_success();
        example.publish(orders);
        success.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("no request succeeded:\n{}", example.logs()))
    };
    for round in 0..ROUNDS {
        let first = round * PER_ROUND;
        if round % 3 == 0 {
            // Without other requests, whose verification would make it durable, the crash undoes this commit.
            example.until_shipped(first);
            let success = publish_until_a_success(first..first + 1);
            database.restart(Shutdown::Immediate).unwrap();
            success.forward();
            example.until_shipped(first + 1);
        }
        let success = publish_until_a_success(orders_of(round));
        let victim = ports.iter().position(|port| port.get() == success.upstream).unwrap();
        match round % 3 {
            0 => {
                applications[victim].signal(Signal::KILL);
                drop(success);
                applications[victim] = example.listening_application(&ports[victim]);
            }
            1 => {
                database.restart(Shutdown::Immediate).unwrap();
                success.forward();
            }
            _ => {
                sidecars[victim].signal(Signal::KILL);
                drop(success);
                sidecars[victim] = example.consuming_sidecar(&proxied[victim]);
            }
        }
    }
    example.assert_one_effect_in_order();
}

#[test]
fn python_on_sqlqueue() {
    keeps_one_effect_in_order(Language::Python, QUEUE_FILE, Requests::Single);
}

#[test]
fn python_in_batches_on_sqlqueue() {
    keeps_one_effect_in_order(Language::Python, QUEUE_FILE, Requests::Batched);
}

#[test]
fn node_on_rabbitmq() {
    let servers = Servers::new();
    keeps_one_effect_in_order(Language::Node, &servers.broker(), Requests::Single);
}

#[test]
fn node_in_batches_on_rabbitmq() {
    let servers = Servers::new();
    keeps_one_effect_in_order(Language::Node, &servers.broker(), Requests::Batched);
}

#[test]
fn node_on_kafka() {
    keeps_one_effect_in_order(
        Language::Node,
        &format!("{}?partitions=3", kafka::url().unwrap()),
        Requests::Single,
    );
}

#[test]
fn node_in_batches_on_kafka() {
    keeps_one_effect_in_order(
        Language::Node,
        &format!("{}?partitions=3", kafka::url().unwrap()),
        Requests::Batched,
    );
}

#[test]
fn node_on_pulsar() {
    keeps_one_effect_in_order(Language::Node, &pulsar::url().unwrap(), Requests::Single);
}

#[test]
fn node_on_rocketmq() {
    keeps_one_effect_in_order(Language::Node, &rocketmq::url().unwrap(), Requests::Single);
}

#[test]
fn node_behind_a_proxy_with_database_crashes() {
    keeps_one_effect_in_order_through_database_crashes(Requests::Single);
}

#[test]
fn node_in_batches_behind_a_proxy_with_database_crashes() {
    keeps_one_effect_in_order_through_database_crashes(Requests::Batched);
}
