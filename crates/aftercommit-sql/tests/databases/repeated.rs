//! A handler that runs again appends the same event ids, and gets the same idempotency key.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use aftercommit_core::driver::handling::{Cause, Handling, idempotency_key};
use aftercommit_core::{EventType, Failure, Fault, Message, MessageId};
use aftercommit_inbox::{Consumer, Handled, Handler, Lease};
use aftercommit_outbox::{Event, OutboxStore as _};
use async_trait::async_trait;
use test_support::lease::on_lease;

use crate::database::{Database, HOUR, billing};
use crate::harness::{Harness, billing_orders, message, stop};
use crate::producer_store::{ProducerStore, publish_ids};

on_each_database!(
    event_ids_do_not_depend_on_batches_or_rollbacks,
    repeated_append_skips_equal_content_and_refuses_other_content,
    repeated_schedule_skips_equal_content_and_refuses_other_content,
    only_a_lease_of_an_earlier_schema_has_the_message_id_as_its_key,
);

#[derive(serde::Serialize)]
struct Paid(u32);

impl EventType for Paid {
    const TOPIC: &str = "orders";
    const TYPE: &str = "order.paid";
}

/// Appends two equal events for each message, and then fails once for `order-2` if `fails` is set.
struct Payer<S: ProducerStore> {
    outbox: S::Outbox,
    fails: AtomicBool,
}

#[async_trait]
impl<S: ProducerStore> Handler<S> for Payer<S> {
    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let events = [Event::of(&Paid(1))?, Event::of(&Paid(1))?];
        self.outbox.append(db, &events).await?;
        let is_third = message.resolved_id().is_some_and(|id| id.as_str() == "order-2");
        if is_third && self.fails.swap(false, Ordering::Relaxed) {
            return Err(Failure::infrastructure("planned"));
        }
        Ok(Handled::Applied)
    }
}

/// The events of one run of the handler of one message.
async fn run_of_handler(amounts: &[u32]) -> Vec<Event> {
    let cause = Cause::transaction(&billing(), &MessageId::new("1").unwrap());
    let create = async { amounts.iter().map(|amount| Event::of(&Paid(*amount)).unwrap()).collect() };
    Handling::default().caused_by(Some(cause)).scope(create).await
}

fn ids(events: &[Event]) -> Vec<String> {
    events.iter().map(|event| event.id().to_string()).collect()
}

async fn event_ids_do_not_depend_on_batches_or_rollbacks<S: ProducerStore>(database: &Database<S>) {
    let mut runs = Vec::new();
    for max_batch in [1, 5] {
        let it = Harness::new(database, billing_orders()).await;
        it.send((0..4).map(|number| message("order", number))).await;
        let store = database.other_store().await;
        let handler = Payer::<S> { outbox: store.new_outbox(), fails: AtomicBool::new(max_batch > 1) };
        let running = it.start(Consumer::new(store, handler).max_batch(max_batch)).await;
        it.expect(4, &[]).await;
        stop(running).await;
        let mut published = publish_ids(&database.store.new_outbox(), 100).await;
        published.sort();
        runs.push(published);
        database.store.execute("DELETE FROM {s}.outbox_events").await;
    }
    assert_eq!(runs[0].len(), 8);
    assert_eq!(runs[0], runs[1]);
}

async fn repeated_append_skips_equal_content_and_refuses_other_content<S: ProducerStore>(
    database: &Database<S>,
) {
    let store = &database.store;
    let outbox = store.new_outbox();
    let sql = store.statements().await;
    store.append(&run_of_handler(&[1]).await).await;

    let repeated = run_of_handler(&[1, 2, 3]).await;
    let mut tx = store.transaction().await;
    outbox.append(&mut tx, &repeated[..2]).await.unwrap();
    for event in &repeated {
        S::run(&mut tx, sql.append(event).unwrap()).await;
    }
    tx.commit().await.unwrap();

    let mut tx = store.transaction().await;
    let error = outbox.append(&mut tx, &run_of_handler(&[9]).await).await.unwrap_err();
    tx.rollback().await.unwrap();
    assert_eq!(error.fault(), Fault::Refused);
    assert!(error.to_string().contains("other content"), "{error}");
    assert_eq!(publish_ids(&outbox, 10).await, ids(&repeated));
}

async fn repeated_schedule_skips_equal_content_and_refuses_other_content<S: ProducerStore>(
    database: &Database<S>,
) {
    let store = &database.store;
    let schedule = async |amounts: &[u32]| {
        let mut tx = store.transaction().await;
        let events = run_of_handler(amounts).await;
        let result = store.new_outbox().schedule(&mut tx, &events, SystemTime::now() - HOUR).await;
        if result.is_ok() { tx.commit().await } else { tx.rollback().await }.unwrap();
        result.map_err(|error| error.fault())
    };
    let expected = ids(&run_of_handler(&[1, 2]).await);
    schedule(&[1]).await.unwrap();
    schedule(&[1]).await.unwrap();
    assert_eq!(schedule(&[9]).await, Err(Fault::Refused));
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, expected[..1]);

    // The first event is now in the outbox.
    assert_eq!(schedule(&[9]).await, Err(Fault::Refused));
    schedule(&[1, 2]).await.unwrap();
    assert_eq!(publish_ids(&store.new_outbox(), 10).await, expected[1..]);
}

async fn only_a_lease_of_an_earlier_schema_has_the_message_id_as_its_key<S: ProducerStore>(
    database: &Database<S>,
) {
    let it = Harness::new(database, billing_orders()).await;
    let attempted = format!(
        "INSERT INTO {{s}}.inbox_leases (consumer_name, message_id, expires_at) VALUES ('billing', 'order-0', {})",
        S::time("2020-01-01")
    );
    database.store.execute(&attempted).await;
    it.send([message("order", 0), message("order", 1)]).await;
    let keys = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&keys);
    let handler = on_lease(move |lease: Lease| {
        recorded.lock().unwrap().push(lease.idempotency_key().to_owned());
        std::future::ready(Ok(Handled::Applied))
    });
    let running = it.start(Consumer::leased(it.any_store().await, handler)).await;
    it.expect(2, &[]).await;
    stop(running).await;
    let derived = idempotency_key(&billing(), &MessageId::new("order-1").unwrap());
    assert_eq!(*keys.lock().unwrap(), ["order-0", derived.as_str()]);
}
