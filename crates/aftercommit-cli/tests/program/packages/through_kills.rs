//! The examples keep one effect per message, in key order and without an operator, whichever process fails.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::{Signal, kill_process};
use test_servers::ports::{Reserved, reserve};
use test_servers::services::postgres::{Node, NodeOptions, Shutdown};
use test_servers::services::{kafka, pulsar, rocketmq};
use test_servers::until::TIMEOUT;

use super::example::{Example, Language};
use super::has_exited;
use crate::proxy::Proxy;
use crate::servers::Servers;
use crate::service::{Service, eventually_within, query, until};

const KEYS: u32 = 7;
const ROUNDS: u32 = 12;
const PER_ROUND: u32 = 40;
const QUEUE_FILE: &str = "sqlqueue:queue.db?visibility=3";

/// An application of its own that mounts the handlers.
const MOUNTED: &str = r#"
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
if (process.env.PORT) {
  createServer(async (request, response) => {
    const { status, text } = await bus.receive(request.headers, await buffer(request));
    response.writeHead(status).end(text);
  }).listen(process.env.PORT, "127.0.0.1", () => console.error("listening"));
}"#;

#[derive(Clone, Copy, PartialEq)]
enum Requests {
    Single,
    Batched,
}

/// Each round also resends a quarter of the previous one.
fn orders_of(round: u32) -> Range<u32> {
    (round * PER_ROUND).saturating_sub(PER_ROUND / 4)..(round + 1) * PER_ROUND
}

impl Example {
    /// Gives it topics of its own on this broker, and short waits.
    fn prepare(&mut self, broker: &str, requests: Requests) {
        self.broker = Some(broker.to_owned());
        self.replace("event(\"orders\"", &format!("event(\"{}\"", self.topic()));
        self.replace("event(\"stock\"", &format!("event(\"{}-stock\"", self.topic()));
        let max_batch = if requests == Requests::Batched { 100 } else { 1 };
        for consumer in ["inventory", "shipping"] {
            self.extend(
                &format!("bus.consumer('{consumer}', lease='3s', retry=['1s'] * 50, max_batch={max_batch})"),
                &format!("bus.consumer('{consumer}', {{ lease: '3s', retry: Array(50).fill('1s'), max_batch: {max_batch} }});"),
            );
        }
        self.create_tables();
        self.write_configs();
    }

    fn topic(&self) -> &str {
        self.server.name()
    }

    fn publish_orders(&self, orders: Range<u32>) {
        let lines = orders.map(|n| format!("{{\"{}\": {n}, \"sku\": \"{}\"}}\n", self.id_field(), n % KEYS));
        self.publish("inventory", "order.placed", &String::from_iter(lines));
    }

    fn mounted_application(&self, port: &Reserved) -> Service {
        let mut command = self.interpreter();
        command.args(["--import", "./app.ts", "--eval", ""]).env("PORT", port.get().to_string());
        let mut application = self.spawn(&mut command);
        application.until_logged("listening");
        application
    }

    fn worker_for(&self, port: &Reserved) -> Service {
        let url = format!("http://127.0.0.1:{}/", port.get());
        let mut worker = self.spawn(&mut self.command(&["worker", "--url", &url]));
        worker.until_logged("publishing the outbox's events");
        worker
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

    fn assert_one_effect_in_order(&self, requests: Requests) {
        let total = ROUNDS * PER_ROUND;
        self.until_shipped(total);
        let reserved =
            query(&self.database(), "SELECT CAST(order_id AS text) FROM reservations ORDER BY sku, id");
        let expected = (0..KEYS).flat_map(|key| (key..total).step_by(KEYS as usize)).map(|n| n.to_string());
        assert_eq!(reserved, Vec::from_iter(expected));
        assert_eq!(self.count("parcels"), total);
        assert_eq!(self.count("(SELECT DISTINCT order_id FROM parcels) AS p"), total);
        assert_eq!(self.count("outbox_events"), total);
        if requests == Requests::Batched {
            // The records of one batch have the same time.
            let times = self.count("(SELECT DISTINCT processed_at FROM inbox_messages) AS t");
            assert!(times < self.count("inbox_messages"), "no request had several messages");
        }
    }
}

/// Three workers. A frozen worker's requests time out, and commit when it continues.
fn keeps_one_effect_in_order(language: Language, broker: &str, requests: Requests) {
    let mut example = Example::new(language);
    example.prepare(broker, requests);
    example.extend(
        "for route in bus.routes.values():\n    route.timeout = 1",
        "for (const route of bus.routes.values()) route.timeoutMs = 1000;",
    );
    let mut workers = [(); 3].map(|()| example.worker());
    let mut random = StdRng::seed_from_u64(1);
    let timeouts = || example.logs().matches("no response within").count();
    for round in 0..ROUNDS {
        if round % 4 == 1 {
            let before = timeouts();
            workers.iter().for_each(|worker| worker.signal(Signal::STOP));
            example.publish_orders(orders_of(round));
            // A frozen worker may have SQLite's write lock, without which no program proceeds.
            eventually_within(10, || timeouts() > before);
            workers.iter().for_each(|worker| worker.signal(Signal::CONT));
            continue;
        }
        let programs = workers.each_ref().map(|worker| worker.children()[0]);
        example.publish_orders(orders_of(round));
        let reached = round * PER_ROUND + random.random_range(1..PER_ROUND / 2);
        example.until(|| example.count("reservations") >= reached);
        let killed = random.random_range(0..3);
        let without_program = (killed + 1) % 3;
        workers[killed].signal(Signal::KILL);
        kill_process(programs[without_program], Signal::KILL).unwrap();
        until("the exit of the killed worker's program", || has_exited(programs[killed]));
        assert_eq!(workers[without_program].exit_code(), Some(137));
        for index in [killed, without_program] {
            workers[index] = example.worker();
        }
    }
    example.assert_one_effect_in_order(requests);
    assert!(timeouts() > 0);
}

/// Two applications that commit asynchronously, behind a proxy. Each fault occurs between a commit and its response.
fn keeps_one_effect_in_order_through_database_crashes(requests: Requests) {
    // An asynchronous commit stays in memory until a synchronous one follows it.
    let extra_config = "wal_writer_delay = 10s\nwal_writer_flush_after = 1GB\nmax_connections = 200";
    let database = Node::start(NodeOptions { extra_config }).unwrap();
    let mut example = Example::new(Language::Node);
    example.other_server = Some(database.url());
    example.prepare(QUEUE_FILE, requests);
    example.replace("new pg.Pool({", "new pg.Pool({ options: '-c synchronous_commit=off',");
    example.extend("", MOUNTED);
    let proxy = Proxy::default();
    let ports = [(); 2].map(|()| reserve().unwrap());
    let proxied = ports.each_ref().map(|port| proxy.listen(port));
    let mut applications = ports.each_ref().map(|port| example.mounted_application(port));
    let mut workers = proxied.each_ref().map(|port| example.worker_for(port));
    let publish_until_a_success = |orders: Range<u32>| {
        let success = proxy.intercept_next_success();
        example.publish_orders(orders);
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
                applications[victim] = example.mounted_application(&ports[victim]);
            }
            1 => {
                database.restart(Shutdown::Immediate).unwrap();
                success.forward();
            }
            _ => {
                kill_process(workers[victim].children()[0], Signal::KILL).unwrap();
                drop(success);
                workers[victim] = example.worker_for(&proxied[victim]);
            }
        }
    }
    example.assert_one_effect_in_order(requests);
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
fn node_on_postgres_alone() {
    keeps_one_effect_in_order(Language::Node, "", Requests::Single);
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
