//! Python publishes 10,000 orders, plus raw frames that pika cannot write, to a quorum queue whose broker restarts
//! twice. Each order must be applied once, and messages without an id or body dead-lettered with a reason.
//!
//! Needs PostgreSQL, RabbitMQ and python3 with pika installed (`cargo xtask setup`).

mod manifest;
mod warehouse;

use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::foreign::Script;
use aftercommit_end_to_end::metrics::Metrics;
use aftercommit_end_to_end::node::{self, Private};
use aftercommit_end_to_end::queue::Queue;
use aftercommit_end_to_end::until::{TIMEOUT, until_eq, until_true};
use aftercommit_inbox::{Consumer, Health, metric};
use test_servers::services::rabbitmq::Node;

use manifest::Manifest;

const ORDERS: &str = "orders";
const CONSUMER: &str = "inventory";
const COUNT: u32 = 10_000;
const LONG: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_orders_are_applied_once_across_two_broker_restarts() {
    Metrics::install();
    let node = node::rabbitmq("").await;
    let url = node.amqp_url();
    let queue = Queue::on(&url, CONSUMER, ORDERS).await;
    let db = Database::create(&node::shared_postgres().await.url(), "foreign").await;
    warehouse::open(&db).await;
    let consumer = bare(Consumer::new(db.inbox(), warehouse::handler())).accept_mixed_types();
    let running = consumer.start(queue.broker.clone(), queue.subscription.clone()).await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (orders, raw, repeated) = (file("orders.json"), file("raw.json"), file("repeated.json"));
    let to = ["--url", &url, "--queue", ORDERS];
    let publish = |args: &[&str]| Script::start("publish_orders.py", &[&to[..], args].concat());

    let mut publisher = publish(&["--manifest", &orders, "--rate", "800", "--progress", "100"]);
    confirmed(&mut publisher, COUNT / 3).await;
    restart(&node, &running.health(), false).await;
    confirmed(&mut publisher, COUNT * 2 / 3).await;
    let all = ["types", "extreme", "not-utf8", "attempt"].map(|name| ["--category", name]).concat();
    let frames = Script::start("raw_amqp.py", &[&to[..], &["--manifest", &raw], &all].concat());
    restart(&node, &running.health(), true).await;
    publisher.finish(LONG).await;
    frames.finish(LONG).await;
    let repeater = publish(&["--manifest", &repeated, "--count", "200"]);
    repeater.finish(LONG).await;

    let wanted = Manifest::read(&orders).and(&Manifest::read(&raw));
    wanted.save(file("all.json"));
    warehouse::expect_each_once(&db, &wanted).await;
    node.wait_until_empty(ORDERS).await;
    until_true("the consumer is ready", TIMEOUT, || running.health().is_ready()).await;
    // Attempts are reset after the settlement.
    let attempts = "SELECT count(*) FROM inbox_attempts WHERE failures + starts > 0";
    until_eq("attempts of dead letters are reset", TIMEOUT, || db.number(attempts), 0).await;
    running.until(async {}).await.unwrap();
    node.wait_until_empty(ORDERS).await;
    db.assert_no_idle_transaction().await;

    let outcome = |name| Metrics::read().count(CONSUMER, metric::MESSAGES, name);
    assert_eq!(outcome("applied"), wanted.applicable().count() as u64);
    assert!(outcome("duplicate") >= 190, "too few duplicates were detected");
    let dead = queue.broker.dead_letter(&queue.subscription).routing_key;
    let about = ["--manifest", &file("all.json"), "--origin", ORDERS, "--consumer", CONSUMER];
    let dead_letters =
        Script::start("check_dead_letters.py", &[&["--url", &url, "--queue", &dead][..], &about].concat());
    println!("{:?}, {} duplicates", dead_letters.finish(LONG).await, outcome("duplicate"));
}

async fn confirmed(publisher: &mut Script, count: u32) {
    let reached = |line: &str| {
        let words = line.split_whitespace().find_map(|word| word.strip_prefix("confirmed="));
        words.and_then(|number| number.parse::<u32>().ok()).is_some_and(|number| number >= count)
    };
    publisher.wait_for(&format!("{count} are confirmed"), LONG, reached).await;
}

/// Restarts the broker and asserts that readiness follows the outage.
async fn restart(node: &Private<Node>, health: &Health, kill: bool) {
    until_true("the consumer is ready", TIMEOUT, || health.is_ready()).await;
    node.call(move |node| if kill { node.kill() } else { node.stop() }).await;
    let is_down = || health.not_ready().iter().any(|issue| issue.part.contains("source"));
    until_true("the consumer is not ready", TIMEOUT, is_down).await;
    assert!(health.is_alive(), "an outage must not fail liveness");
    node.call(|node| node.start_again()).await;
    until_true("the consumer is ready again", TIMEOUT, || health.is_ready()).await;
}
