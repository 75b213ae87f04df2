//! Consumers, a relay and the application on one pool of ten connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker, Failure, Message, Subscription};
use aftercommit_inbox::{Consumer, Deduplicator, Handled, Handler, InboxStore, Outcome, Running};
use aftercommit_outbox::OutboxStore as _;
use aftercommit_outbox::{Event, Relay};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use futures_util::future::try_join_all;
use sqlx::Connection as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::database::Database;
use crate::harness::{eventually, message, stop};
use crate::producer_store::ProducerStore;

on_each_database!(
    ten_consumers_and_a_relay_leave_the_application_a_connection,
    startup_checks_of_further_consumers_close_no_connection,
    concurrent_startup_checks_do_not_exhaust_the_pool
);

/// Counts its calls, and keeps their connections until it is opened.
#[derive(Clone, Default)]
struct Gated {
    calls: Arc<AtomicUsize>,
    open: CancellationToken,
}

#[async_trait]
impl<S: InboxStore> Handler<S> for Gated {
    async fn handle(&self, _: &mut S::Connection, _: &Message) -> Result<Handled, Failure> {
        self.calls.fetch_add(1, SeqCst);
        self.open.cancelled().await;
        Ok(Handled::Applied)
    }
}

async fn subscribe(broker: &dyn Broker, name: &str) -> Subscription {
    let subscription = Subscription::new(name, name).unwrap().unordered();
    broker.declare(&subscription).await.unwrap();
    subscription
}

fn event(queue: &str, number: u64) -> Event {
    let destination = aftercommit_core::Destination::new("").with_routing_key(queue);
    Event::new(destination, message(&format!("{queue}-{number}"), 0)).unwrap()
}

async fn ten_consumers_and_a_relay_leave_the_application_a_connection<S: ProducerStore + Clone>(
    database: &Database<S>,
) {
    let (store, broker) = (database.sandbox.store(10).await.unwrap(), crate::sandbox::broker());
    let (pool, handler, mut consumers) = (store.sqlx_pool(), Gated::default(), Vec::new());
    let names = Vec::from_iter((0..10).map(|number| format!("consumer-{number}")));
    store.append(&Vec::from_iter(names.iter().cycle().zip(0..200).map(|(name, n)| event(name, n)))).await;
    for name in &names {
        let (consumer, subscription) =
            (bare(Consumer::new(store.clone(), handler.clone())), subscribe(&*broker, name).await);
        consumers.push(consumer.start(Arc::clone(&broker), subscription).await.unwrap());
    }
    let consumers = consumers.into_iter().reduce(Running::join).unwrap();
    drop(try_join_all((0..10).map(|_| pool.acquire())).await.expect("idle consumers hold no connection"));

    let relay = Relay::new(store.new_outbox()).start(Arc::clone(&broker)).await.unwrap();
    eventually(async || handler.calls.load(SeqCst), store.max_sessions()).await;
    pool.acquire().await.unwrap().ping().await.unwrap();
    // On SQLite, the open transaction blocks every other writer.
    if store.max_sessions() > 1 {
        let mut source = broker.source(&subscribe(&*broker, "other").await).await.unwrap();
        let _application = pool.acquire().await.unwrap();
        store.append(&[event("other", 0)]).await;
        let relayed = tokio::time::timeout(Duration::from_secs(30), source.recv(1)).await.unwrap();
        assert_eq!(relayed.unwrap().into_vec().len(), 1);
        let control = database.store.consumer_control();
        database.store.execute("DELETE FROM {s}.inbox_instances").await;
        eventually(async || control.instances(None).await.unwrap().len(), 10).await;
    }
    assert_eq!((handler.calls.load(SeqCst), consumers.health().not_ready()), (store.max_sessions(), vec![]));

    handler.open.cancel();
    let applied = async || {
        pool.acquire().await.unwrap().ping().await.unwrap();
        consumers.counts().get(Outcome::Applied)
    };
    eventually(applied, 200).await;
    eventually(async || pool.num_idle() == pool.size() as usize, true).await;
    relay.until(async {}).await.unwrap();
    stop(consumers).await;
}

async fn startup_checks_of_further_consumers_close_no_connection<S: ProducerStore>(database: &Database<S>) {
    let store = database.sandbox.store(10).await.unwrap();
    let pool = store.sqlx_pool();
    store.check().await.unwrap();
    drop(try_join_all((0..10).map(|_| pool.acquire())).await.unwrap());
    store.check().await.unwrap();
    store.new_outbox().check().await.unwrap();
    assert_eq!(pool.size(), 10);
}

async fn concurrent_startup_checks_do_not_exhaust_the_pool<S: ProducerStore>(database: &Database<S>) {
    let store = database.sandbox.store(3).await.unwrap();
    // Shorter than the pool's own timeout, after which a check would skip the pooler.
    let limit = store.sqlx_pool().options().get_acquire_timeout().mul_f32(0.9);
    let checked = tokio::time::timeout(limit, try_join_all((0..10).map(|_| store.check()))).await;
    checked.expect("no check waits for a connection while it holds one").unwrap();
}

#[tokio::test]
async fn sparse_calls_of_separate_stores_on_one_postgres_pool_reuse_a_connection() {
    let database = Database::postgres().await;
    let options = aftercommit_sql::PgInboxOptions::default().schema(database.store.schema().await.unwrap());
    let separate = PgInbox::with_options(database.store.pool().clone(), options.unwrap());
    let first = Deduplicator::builder(database.store.clone(), "first").start().await.unwrap();
    let second = Deduplicator::builder(separate, "second").start().await.unwrap();
    let backend = async |inbox: &Deduplicator<PgInbox>| {
        let query = sqlx::query_scalar::<_, i32>("SELECT pg_backend_pid()");
        inbox.once("1", async |db| Ok(query.fetch_one(db).await?)).await.unwrap().unwrap()
    };
    let before = backend(&first).await;
    // Longer than a surplus connection is kept.
    sleep(Duration::from_millis(2500)).await;
    assert_eq!(backend(&second).await, before);
    database.remove().await;
}
