//! Running consumers, on every database.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::driver::identity::position;
use aftercommit_core::{Broker, Failure, IdPolicy, Message, Origin, Subscription};
use aftercommit_inbox::{Consumer, Handled, Lease, Outcome, Running, handler_fn, leased};
use test_support::suites::{AnySession, AnyStore};
use test_support::until::until_true;
use tokio_util::sync::CancellationToken;

use crate::database::{Database, Store, billing};
use crate::harness::billing_orders;

on_each_database!(
    with_model [
        inbox_is_empty_for_a_consumer_until_its_first_record,
        message_released_without_a_failure_keeps_its_key_order,
        more_subscriptions_than_connections_leave_two_connections_free,
        message_recorded_under_a_former_position_id_is_a_duplicate,
    ],
);

fn consumer<S: Store + Clone>(database: &Database<S>) -> Consumer<AnyStore> {
    bare(Consumer::new(
        AnyStore::full(database.store.clone()),
        handler_fn(|_: &mut AnySession, _: &Message| Box::pin(async { Ok(Handled::Applied) })),
    ))
}

async fn send(broker: &dyn Broker, subscription: &Subscription, message: Message) {
    broker.declare(subscription).await.unwrap();
    let outgoing = broker.again(subscription, message, Duration::ZERO).unwrap();
    broker.publisher().await.unwrap().publish(outgoing).await.unwrap();
}

/// Waits for `total` outcomes, and returns how many were applied and how many were duplicates.
async fn outcomes(running: &Running, total: u64) -> [u64; 2] {
    let counts = || [Outcome::Applied, Outcome::Duplicate].map(|outcome| running.counts().get(outcome));
    until_true("the outcomes", Duration::from_secs(30), || counts().iter().sum::<u64>() >= total).await;
    counts()
}

async fn more_subscriptions_than_connections_leave_two_connections_free<S: Store + Clone>(
    database: &Database<S>,
) {
    let broker = crate::sandbox::broker();
    let subscriptions = Vec::from_iter((0..12).map(|number| {
        Subscription::new("billing", format!("orders-{number}")).unwrap().failures_at_broker()
    }));
    for (number, subscription) in subscriptions.iter().cycle().take(36).enumerate() {
        send(&*broker, subscription, Message::new("").with_id(number.to_string())).await;
    }
    let running = consumer(database).start_all(broker, subscriptions).await.unwrap();
    let reserve = (database.store.open().await.unwrap(), database.store.open().await.unwrap());
    assert_eq!(outcomes(&running, 36).await, [36, 0]);
    drop(reserve);
    running.until(async {}).await.unwrap();
}

async fn message_recorded_under_a_former_position_id_is_a_duplicate<S: Store + Clone>(
    database: &Database<S>,
) {
    let broker = crate::sandbox::broker();
    let subscription = billing_orders();
    let at = |position: &str| Origin { position: Some(position.to_owned()), ..Origin::new("orders") };
    for (current, former) in [("new-1", "old-1"), ("new-2", "old-2"), ("new-3", "old-3")] {
        let mut message = Message::new("");
        position::set_origins(&mut message, at(current), [at("unused"), at(former)]);
        send(&*broker, &subscription, message).await;
    }
    // An earlier release committed the first message, and stopped before it acknowledged it.
    let mut source = broker.source(&subscription).await.unwrap();
    let former = position::former_ids(&source.recv(1).await.unwrap().into_vec()[0].message).remove(1);
    source.close().await.unwrap();
    database.insert_records("billing", [former.as_str()]).await;

    let running =
        consumer(database).ids(IdPolicy::position()).start(Arc::clone(&broker), subscription).await.unwrap();
    assert_eq!(outcomes(&running, 3).await, [2, 1]);
    assert_eq!(database.entries(|_| {}).await.len(), 3, "no former id is added");
    running.until(async {}).await.unwrap();
}

async fn message_released_without_a_failure_keeps_its_key_order<S: Store + Clone>(database: &Database<S>) {
    let broker = crate::sandbox::broker();
    let subscription = billing_orders();
    for id in ["1", "2"] {
        send(&*broker, &subscription, Message::new("null").with_id(id).with_key("key")).await;
    }
    let calls = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&calls);
    let handler = leased(move |(): (), lease: Lease| {
        let mut calls = recorded.lock().unwrap();
        calls.push(lease.message_id().as_str().to_owned());
        std::future::ready(if calls.len() == 1 {
            Err(Failure::infrastructure("unavailable"))
        } else {
            Ok(Handled::Applied)
        })
    });
    let running = bare(Consumer::leased(AnyStore::full(database.store.clone()), handler))
        .accept_mixed_types()
        .start(broker, subscription)
        .await
        .unwrap();
    assert_eq!(outcomes(&running, 2).await, [2, 0]);
    assert_eq!(*calls.lock().unwrap(), ["1", "1", "2"]);
    running.until(async {}).await.unwrap();
}

async fn inbox_is_empty_for_a_consumer_until_its_first_record<S: Store>(database: &Database<S>) {
    for (consumer, is_empty) in [("other", true), ("billing", false)] {
        database.insert_records(consumer, ["1"]).await;
        assert_eq!(database.store.is_empty_for(&billing()).await.unwrap(), is_empty);
    }
}

#[tokio::test]
async fn slow_key_does_not_delay_other_keys() {
    let database = Database::postgres().await;
    let broker = crate::sandbox::broker();
    let subscription = billing_orders();
    for number in 0..60 {
        let key = if number < 10 { "slow".to_owned() } else { number.to_string() };
        send(&*broker, &subscription, Message::new("").with_id(number.to_string()).with_key(key)).await;
    }
    let others_done = CancellationToken::new();
    let awaited = others_done.clone();
    let handler = handler_fn(move |_: &mut sqlx::PgConnection, message: &Message| {
        let awaited = awaited.clone();
        Box::pin(async move {
            if message.key.as_deref() == Some(b"slow") {
                awaited.cancelled().await;
            }
            Ok(Handled::Applied)
        })
    });
    let running =
        bare(Consumer::new(database.store.clone(), handler)).start(broker, subscription).await.unwrap();
    assert_eq!(outcomes(&running, 50).await, [50, 0]);
    others_done.cancel();
    assert_eq!(outcomes(&running, 60).await, [60, 0]);
    running.until(async {}).await.unwrap();
    database.remove().await;
}
