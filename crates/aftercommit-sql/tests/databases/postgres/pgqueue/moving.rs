//! A relay whose outbox is in the broker's database, or in a copy of it.

use std::sync::Arc;

use aftercommit_core::{Broker as _, Destination, Message, Subscription};
use aftercommit_outbox::{Event, OutboxStore as _, Relay, Running};
use aftercommit_sql::PgInbox;
use aftercommit_sql::pgqueue::PgQueue;
use sqlx::{AssertSqlSafe, Row as _};
use test_servers::services::postgres::{Node, NodeOptions, Pooler};
use test_support::broker::{TIMEOUT, take};
use test_support::until::until;

use super::super::shared_sandbox;
use super::{connect, consume, declared, orders};
use crate::producer_store::ProducerStore as _;

/// The transactions that have both published an event and inserted its message.
const MOVES: &str = "SELECT count(DISTINCT xmin::text) FROM {s}.outbox_events \
    WHERE xmin::text IN (SELECT xmin::text FROM {s}.aftercommit_queue_messages)";

async fn store_at(url: &str) -> PgInbox {
    let store = PgInbox::connect(url).await.unwrap();
    store.migrate().await.unwrap();
    store
}

async fn shared() -> (crate::sandbox::postgres::Sandbox, PgInbox, PgQueue) {
    let sandbox = shared_sandbox().await;
    let queue = declared(&sandbox, "").await;
    let store = store_at(&format!(
        "{}?schema={}",
        test_servers::services::postgres::url().unwrap(),
        sandbox.schema()
    ))
    .await;
    (sandbox, store, queue)
}

/// Its body is its sequence.
fn event(aggregate: &str, sequence: u32, destination: Destination) -> Event {
    let message = Message::new(sequence.to_string()).with_id(format!("{aggregate}-{sequence}"));
    Event::new(destination, message).unwrap().in_sequence(aggregate, sequence).unwrap()
}

fn order(sequence: u32) -> Event {
    event("a", sequence, Destination::new("orders"))
}

async fn number(store: &PgInbox, sql: &str) -> i64 {
    let sql = AssertSqlSafe(sql.replace("{s}", &store.schema().await.unwrap()));
    sqlx::raw_sql(sql).fetch_one(store.pool()).await.unwrap().get(0)
}

async fn until_events(store: &PgInbox, expected: i64, condition: &str) {
    let sql = format!("SELECT count(*) FROM {{s}}.outbox_events WHERE {condition}");
    until(condition, TIMEOUT, || async { number(store, &sql).await == expected }).await;
}

async fn start(store: &PgInbox, queue: &PgQueue) -> Running {
    Relay::new(store.outbox()).start(Arc::new(queue.clone())).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_transaction_moves_an_aggregates_backlog_in_sequence() {
    let (_sandbox, store, queue) = shared().await;
    let events: Vec<_> = (1..=150).rev().map(order).collect();
    store.append(&events).await;
    let relay = start(&store, &queue).await;
    until_events(&store, 150, "status = 'published' AND claims = 1").await;
    relay.until(async {}).await.unwrap();
    assert_eq!(number(&store, MOVES).await, 1);
    let received = consume(&mut queue.source(&orders()).await.unwrap(), 150).await;
    assert!(received.into_iter().eq(1..=150));
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_message_equals_a_published_one() {
    let (_sandbox, store, queue) = shared().await;
    let prefixed = orders().with_topic_prefix("test.");
    queue.declare(&prefixed).await.unwrap();
    let mut message = Message::new(vec![0, 255]).with_id("1").with_key("k");
    message.event_type = Some("placed".to_owned());
    message.headers.set("tenant", 7_i64);
    let event = Event::new(Destination::new("orders").with_routing_key("a.b"), message).unwrap();
    store.append(&[event.in_sequence("a", 1).unwrap()]).await;
    let relay =
        Relay::new(store.outbox()).topic_prefix("test.").start(Arc::new(queue.clone())).await.unwrap();
    until_events(&store, 1, "status = 'published'").await;
    assert_eq!(number(&store, MOVES).await, 1);
    // An event that was refused before is published.
    let again = "UPDATE {s}.outbox_events SET status = 'pending', published_at = NULL, attempts = 1 RETURNING 1::bigint";
    number(&store, again).await;
    let received = take(&mut queue.source(&prefixed).await.unwrap(), 2).await;
    let [moved, published] = [0, 1].map(|index| {
        let mut message = Message::clone(&received[index].message);
        message.origin.position = None;
        (aftercommit_core::driver::message::json::encode(&message), message.key, message.body)
    });
    assert_eq!(moved, published);
    relay.until(async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unroutable_event_stops_only_its_aggregate_until_it_has_a_route() {
    let (_sandbox, store, queue) = shared().await;
    let audit = |key| Subscription::new("audit", "audit").unwrap().with_binding("audit", key).ordered();
    queue.declare(&audit("known")).await.unwrap();
    let to = |key| Destination::new("audit").with_routing_key(key);
    let events = [
        event("a", 1, to("known")),
        event("a", 2, to("new")),
        event("a", 3, to("known")),
        event("b", 4, to("known")),
    ];
    store.append(&events).await;
    let relay = start(&store, &queue).await;
    until_events(&store, 1, "event_id = 'a-2' AND attempts > 0 AND last_error LIKE 'no queue%'").await;
    let mut source = queue.source(&audit("known")).await.unwrap();
    assert_eq!(consume(&mut source, 2).await, [1, 4]);
    until_events(&store, 1, "event_id = 'a-3' AND status = 'pending'").await;
    queue.declare(&audit("new")).await.unwrap();
    assert_eq!(consume(&mut source, 2).await, [2, 3]);
    relay.until(async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_that_is_declared_later_gets_the_next_event() {
    let (_sandbox, store, queue) = shared().await;
    let relay = start(&store, &queue).await;
    store.append(&[order(1)]).await;
    until_events(&store, 1, "status = 'published'").await;
    let billing = Subscription::topic("billing", "orders").unwrap();
    queue.declare(&billing).await.unwrap();
    store.append(&[order(2)]).await;
    assert_eq!(consume(&mut queue.source(&billing).await.unwrap(), 1).await, [2]);
    relay.until(async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_a_copied_database_reach_the_broker_and_not_the_copys_tables() {
    let node = Node::start(NodeOptions::default()).unwrap();
    node.sql("CREATE DATABASE original").unwrap();
    let url = |name| format!("{}/{name}", node.url().rsplit_once('/').unwrap().0);
    connect(&url("original")).await.declare(&orders()).await.unwrap();
    tokio::task::block_in_place(|| node.sql("CREATE DATABASE copy TEMPLATE original")).unwrap();
    let queue = connect(&url("original")).await;
    let store = store_at(&url("copy")).await;
    store.append(&[order(1), order(2)]).await;
    let relay = start(&store, &queue).await;
    assert_eq!(consume(&mut queue.source(&orders()).await.unwrap(), 2).await, [1, 2]);
    assert_eq!(number(&store, "SELECT count(*) FROM aftercommit_queue_messages").await, 0);
    relay.until(async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn role_without_the_brokers_privileges_publishes_instead() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let owner = store_at(&node.url()).await;
    node.sql("CREATE ROLE app LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO app").unwrap();
    let queue = connect(&node.url()).await;
    queue.declare(&orders()).await.unwrap();
    owner.append(&[order(1), order(2)]).await;
    let store = PgInbox::connect(&node.url().replace("aftercommit@", "app@")).await.unwrap();
    let relay = start(&store, &queue).await;
    until_events(&owner, 2, "status = 'published' AND attempts = 0").await;
    assert_eq!(number(&owner, MOVES).await, 0);
    assert_eq!(consume(&mut queue.source(&orders()).await.unwrap(), 2).await, [1, 2]);
    relay.until(async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_moved_behind_a_transaction_pooler() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let pooler = Pooler::start(&node, 4).unwrap();
    let store = store_at(&format!("{}?pgbouncer=true", pooler.url())).await;
    let queue = connect(&pooler.url()).await;
    queue.declare(&orders()).await.unwrap();
    store.append(&[order(1), order(2)]).await;
    let relay = start(&store, &queue).await;
    until_events(&store, 2, "status = 'published'").await;
    assert_eq!(number(&store, MOVES).await, 1);
    assert_eq!(store.outbox().backlog().await.unwrap().pending, 0);
    assert_eq!(consume(&mut queue.source(&orders()).await.unwrap(), 2).await, [1, 2]);
    relay.until(async {}).await.unwrap();
}
