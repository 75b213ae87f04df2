//! Faults of the consumer that need an exact sequence of lost or slow statements.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Broker, Destination, Failure, Message, MessageId, Outgoing, Subscription};
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey};
use aftercommit_inbox::driver::{LeaseStore as _, Session as _};
use aftercommit_inbox::{Consumer, Handled, InboxStore as _, Outcome, handler_fn};
use aftercommit_model_store::{Database, Loss, ModelStore, Reply};
use test_support::lease::on_lease;
use test_support::suites::{AnySession, AnyStore};
use tokio::time::{Instant, sleep};

trials!(
    leased_redeliveries_that_outnumber_the_connections_resume_after_an_outage,
    unanswered_start_counts_are_not_crashes,
    former_holder_lets_its_successor_renew_after_an_outage,
    completion_that_breaks_its_connection_delays_no_other_message,
    database_is_reported_as_available_during_the_handlers_outage,
);

const MINUTE: Duration = Duration::from_mins(1);

fn orders() -> Subscription {
    Subscription::new("billing", "orders").unwrap().failures_at_broker()
}

async fn publish(broker: &Arc<dyn Broker>, id: usize) {
    let message = Message::new("").with_id(id.to_string());
    let outgoing = Outgoing::new(Destination::new("").with_routing_key("orders"), message);
    broker.publisher().await.unwrap().publish(outgoing).await.unwrap();
}

async fn broker_with_redeliveries(count: usize) -> Arc<dyn Broker> {
    let broker = crate::new_broker();
    broker.declare(&orders()).await.unwrap();
    let mut source = broker.source(&orders()).await.unwrap();
    for id in 0..count {
        publish(&broker, id).await;
        drop(source.recv(1).await.unwrap());
    }
    source.close().await.unwrap();
    broker
}

/// Loses as many of the statements with this name as the returned counter specifies.
fn lose(database: &Database, name: &'static str, loss: Loss, count: u32) -> Arc<AtomicU32> {
    let counter = Arc::new(AtomicU32::new(count));
    let remaining = Arc::clone(&counter);
    database.set_interceptor(move |statement| {
        let is_lost = statement.name == name
            && remaining.try_update(Ordering::Relaxed, Ordering::Relaxed, |it| it.checked_sub(1)).is_ok();
        Reply { loss: is_lost.then_some(loss), ..Reply::default() }
    });
    counter
}

async fn leased_redeliveries_that_outnumber_the_connections_resume_after_an_outage(
    database: &Database,
    store: &ModelStore,
) {
    database.set_interceptor(|_| Reply { latency: Duration::from_millis(20), loss: None });
    let outage_ends = Instant::now() + MINUTE;
    let handler = on_lease(move |_| async move {
        if Instant::now() < outage_ends {
            Err(Failure::infrastructure("unavailable"))
        } else {
            Ok(Handled::Applied)
        }
    });
    let consumer = bare(Consumer::leased(AnyStore::full(store.clone()), handler));
    let running = consumer.start(broker_with_redeliveries(16).await, orders()).await.unwrap();
    sleep(MINUTE * 2).await;
    assert_eq!(running.counts().get(Outcome::Applied), 16);
}

async fn unanswered_start_counts_are_not_crashes(database: &Database, store: &ModelStore) {
    let id = MessageId::new("0").unwrap();
    store.open().await.unwrap().record_start(&orders().consumer, &id).await.unwrap();
    let remaining = lose(database, "counting a start", Loss::Response, 5);
    let handler = handler_fn(|_: &mut AnySession, _| Box::pin(async { Ok(Handled::Applied) }));
    let consumer = bare(Consumer::new(AnyStore::full(store.clone()), handler));
    let running = consumer.start(broker_with_redeliveries(1).await, orders()).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(
        [Outcome::Applied, Outcome::DeadLettered].map(|outcome| running.counts().get(outcome)),
        [1, 0]
    );
    assert_eq!(remaining.load(Ordering::Relaxed), 4);
}

async fn former_holder_lets_its_successor_renew_after_an_outage(database: &Database, store: &ModelStore) {
    let handler = on_lease(|_| async {
        sleep(Duration::from_secs(50)).await;
        Ok(Handled::Applied)
    });
    let consumer = bare(Consumer::leased(AnyStore::full(database.connect(10)), handler));
    let _running = consumer.start(broker_with_redeliveries(1).await, orders()).await.unwrap();
    let outage = async || {
        database.set_available(false);
        sleep(Duration::from_secs(40)).await;
        database.set_available(true);
    };
    sleep(Duration::from_secs(1)).await;
    outage().await;
    let (successor, lease) = (LeaseKey::new(orders().consumer, MessageId::new("0").unwrap()), MINUTE / 2);
    let acquired = store.acquire_lease(&mut store.open().await.unwrap(), &successor, lease).await.unwrap();
    assert!(matches!(acquired, Acquisition::Granted { attempt: 2, .. }), "{acquired:?}");
    outage().await;
    sleep(Duration::from_millis(4900)).await;
    assert!(store.renew_lease(&successor, lease).await.unwrap(), "the lease was taken back");
}

async fn completion_that_breaks_its_connection_delays_no_other_message(
    database: &Database,
    store: &ModelStore,
) {
    let commits_to_lose = lose(database, "commit", Loss::Request, 0);
    let handler = on_lease(|_| async { Ok(Handled::Applied) }).with_write(move |message| {
        commits_to_lose.store((message.id.as_deref() == Some(b"0")).into(), Ordering::Relaxed);
    });
    let (broker, consumer) =
        (broker_with_redeliveries(0).await, bare(Consumer::leased(AnyStore::full(store.clone()), handler)));
    let running = consumer.start(Arc::clone(&broker), orders()).await.unwrap();
    for id in 0..5 {
        publish(&broker, id).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(running.counts().get(Outcome::Applied), id as u64);
    }
}

async fn database_is_reported_as_available_during_the_handlers_outage(
    database: &Database,
    store: &ModelStore,
) {
    let remaining = lose(database, "claim", Loss::Request, 1);
    let handler =
        handler_fn(|_: &mut AnySession, _| Box::pin(async { Err(Failure::infrastructure("unavailable")) }));
    let consumer = bare(Consumer::new(AnyStore::full(store.clone()), handler));
    let running = consumer.start(broker_with_redeliveries(1).await, orders()).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(remaining.load(Ordering::Relaxed), 0);
    assert_eq!(Vec::from_iter(running.health().not_ready().iter().map(|issue| issue.part)), ["handler"]);
}
