//! The statements of a poll, and the notifications with which other processes wake a relay.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{Broker as _, Failure, Subscription};
use aftercommit_inbox::Deduplicator;
use aftercommit_memory::{MemoryBroker, Settings, Time};
use aftercommit_outbox::driver::{ClaimRequest, Token, Unsent, Verdict};
use aftercommit_outbox::{Orders, OutboxStore as _, Relay};
use aftercommit_sql::PgInbox;
use sqlx::PgConnection;
use sqlx::postgres::PgListener;
use test_servers::services::postgres::{Node, NodeOptions, Pooler, Shutdown};

use super::idle::counting_proxy;
use super::{shared_sandbox, store, store_at, within};
use crate::database::{HOUR, SqlStore as _};
use crate::harness::eventually;
use crate::producer_store::{ProducerStore as _, claim, event};

async fn broker() -> MemoryBroker {
    let broker = MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() });
    broker.declare(&Subscription::topic("mail", "orders").unwrap()).await.unwrap();
    broker
}

async fn expect_published(broker: &MemoryBroker, events: usize) {
    eventually(async || broker.depth("orders.mail").unwrap().ready, events).await;
}

/// Waits until this application has a listener other than `former`, and returns its process.
async fn listener(store: &PgInbox, former: i32) -> i32 {
    let sql = "SELECT pid FROM pg_stat_activity WHERE application_name = current_setting('application_name') \
        AND query LIKE 'LISTEN%' AND state = 'idle' AND pid <> $1";
    let find = async || sqlx::query_scalar(sql).bind(former).fetch_optional(store.pool()).await.unwrap();
    eventually(async || find().await.is_some(), true).await;
    find().await.unwrap()
}

#[tokio::test]
async fn empty_poll_is_one_statement() {
    let sandbox = shared_sandbox().await;
    let count = Arc::<AtomicUsize>::default();
    let server = counting_proxy(sandbox.server(), Arc::clone(&count)).await;
    let store = store_at(&sandbox, server, sandbox.options()).await;
    let outbox = store.outbox();
    store.append(&[event("leased"), event("backing off")]).await;
    claim(&outbox, 2).await;
    let refused = Unsent::new("backing off", Verdict::Refused { after: HOUR }, "full");
    assert_eq!(outbox.put_back(&Token::new("relay", 1), &[refused]).await.unwrap(), 1);
    let mut tx = store.transaction().await;
    outbox.schedule_after(&mut tx, &event("scheduled"), HOUR).await.unwrap();
    tx.commit().await.unwrap();

    let orders = Orders::default();
    let mut wanted = ClaimRequest::new(10, &orders);
    wanted.is_poll = true;
    // Long enough for some polls to look for scheduled events too.
    let end = Instant::now() + Duration::from_millis(500);
    while Instant::now() < end {
        count.store(0, SeqCst);
        assert!(outbox.claim(&Token::new("relay", 2), HOUR, &wanted).await.unwrap().is_empty());
        assert_eq!(count.load(SeqCst), 1);
    }
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn locked_table_of_scheduled_events_stops_only_one_lane() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options().lock_timeout(HOUR).unwrap()).await;
    let broker = broker().await;
    let relay = Relay::new(store.outbox()).start(Arc::new(broker.connect())).await.unwrap();
    let mut migration = sandbox.observe().await.unwrap();
    let lock = format!("BEGIN; LOCK {}", store.qualified("outbox_scheduled").await);
    sqlx::raw_sql(sqlx::AssertSqlSafe(lock)).execute(&mut migration).await.unwrap();
    // Until both lanes would have looked for scheduled events.
    let end = Instant::now() + Duration::from_secs(1);
    let mut events = 0;
    while Instant::now() < end {
        events += 1;
        store.append(&[event(&events.to_string())]).await;
        within(Duration::from_secs(20), "the other lane", expect_published(&broker, events)).await;
    }
    drop(migration);
    relay.until(async {}).await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn other_processes_wake_a_relay_also_after_its_listener_was_disconnected() {
    let sandbox = shared_sandbox().await;
    let producer = store(&sandbox, sandbox.options()).await;
    let broker = broker().await;
    // The listener must not take the pool's only connection.
    let own = sandbox.store_at(sandbox.server(), 1, sandbox.options());
    let relay = Relay::new(own.outbox()).poll_every(HOUR).start(Arc::new(broker.connect())).await.unwrap();
    let pid = listener(&producer, 0).await;
    for events in 1..=3 {
        producer.append(&[event(&events.to_string())]).await;
        producer.outbox().wake_relays();
        expect_published(&broker, events).await;
    }
    producer.append(&[event("from SQL")]).await;
    producer.execute("NOTIFY aftercommit, '{s}.outbox_events'").await;
    expect_published(&broker, 4).await;

    producer.execute(&format!("SELECT pg_terminate_backend({pid})")).await;
    producer.append(&[event("without a notification")]).await;
    expect_published(&broker, 5).await;
    listener(&producer, pid).await;
    producer.append(&[event("after the reconnect")]).await;
    producer.outbox().wake_relays();
    expect_published(&broker, 6).await;
    relay.until(async {}).await.unwrap();
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn notifications_follow_only_commits_with_events_and_are_batched() {
    let sandbox = shared_sandbox().await;
    let store = store(&sandbox, sandbox.options()).await;
    let mut listener = PgListener::connect_with(store.pool()).await.unwrap();
    listener.listen("aftercommit").await.unwrap();
    let table = store.qualified("outbox_events").await;
    // Other tests notify on the same channel.
    let mut next = async || loop {
        let received = within(HOUR / 60, "a notification", listener.recv()).await.unwrap();
        if let Some(rest) = received.payload().strip_prefix(&table) {
            break rest.to_owned();
        }
    };
    let inbox = Deduplicator::builder(store.clone(), "webhooks").start().await.unwrap();
    let append = async |db: &mut PgConnection| Ok(store.outbox().append(db, &[event("1")]).await?);

    inbox.once("without events", async |_| Ok(())).await.unwrap();
    let fail =
        async |db: &mut PgConnection| append(db).await.and(Err::<(), _>(Failure::transient("planned")));
    inbox.once("rolled back", fail).await.unwrap_err();
    let append_and_mark = async |db: &mut PgConnection| {
        append(db).await?;
        store.execute(&format!("NOTIFY aftercommit, '{table} before the commit'")).await;
        Ok(())
    };
    inbox.once("committed", append_and_mark).await.unwrap();
    assert_eq!(next().await, " before the commit");
    assert!(next().await.starts_with('\n'));

    // The sender cannot run in between, because this runtime has one thread.
    (0..1000).for_each(|_| store.outbox().wake_relays());
    assert!(next().await.starts_with('\n'));
    store.execute(&format!("SELECT pg_sleep(0.1); NOTIFY aftercommit, '{table} end'")).await;
    assert_eq!(next().await, " end");
    sandbox.tear_down().await.unwrap();
}

#[tokio::test]
async fn private_server_is_listened_to_after_a_restart_but_not_through_a_pooler() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let direct = PgInbox::connect(&node.url()).await.unwrap();
    direct.migrate().await.unwrap();
    let broker = broker().await;
    let relay = Relay::new(direct.outbox()).poll_every(HOUR).start(Arc::new(broker.connect())).await.unwrap();
    let pid = listener(&direct, 0).await;
    node.restart(Shutdown::Immediate).unwrap();
    listener(&direct, pid).await;

    let pooler = Pooler::start(&node, 1).unwrap();
    let pooled = PgInbox::connect(&format!("{}?pgbouncer=true", pooler.url())).await.unwrap();
    // The store has not looked up its schema yet.
    pooled.execute("INSERT INTO outbox_events (destination) VALUES ('orders')").await;
    PgInbox::new(pooled.pool().clone()).outbox().wake_relays();
    expect_published(&broker, 1).await;
    relay.until(async {}).await.unwrap();

    let relay = Relay::new(pooled.outbox()).start(Arc::new(broker.connect())).await.unwrap();
    for events in 2..=3 {
        direct.append(&[event(&events.to_string())]).await;
        expect_published(&broker, events).await;
    }
    let session_state =
        "SELECT pg_listening_channels() UNION ALL SELECT locktype FROM pg_locks WHERE locktype = 'advisory'";
    assert!(sqlx::raw_sql(session_state).fetch_all(pooled.pool()).await.unwrap().is_empty());
    relay.until(async {}).await.unwrap();
}
