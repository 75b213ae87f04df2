//! Routing by event type in both modes, and the refusal of a function that would get too much or nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use aftercommit::inbox::dead_letters::{Bulk, Query, StoredFailures};
use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::sql::{SqliteInbox, SqliteOutbox};
use aftercommit::{
    Consumer, Decision, Event, EventType, Failure, Handled, Lease, LeaseRouter, RetryPolicy, Router, Service,
    Subscription, event_batch_fn, leased, typed_batch_fn, typed_fn,
};
use serde::{Deserialize, Serialize};
use test_support::logs;

use crate::fixture::{APPLIED, Fixture, STORED, eventually, orders, while_running};

macro_rules! events {
    ($($name:ident $event_type:literal),+) => {$(
        #[derive(Serialize, Deserialize)]
        struct $name(u32);

        impl EventType for $name {
            const TOPIC: &str = "orders";
            const TYPE: &str = $event_type;
        }
    )+};
}

events!(Placed "placed", Paid "paid", Refunded "refunded", Noted "noted");

const EFFECTS: &str = "SELECT note FROM effects ORDER BY rowid";

async fn shop() -> Fixture {
    let it = Fixture::new().await;
    it.store.migrate().await.unwrap();
    sqlx::query("CREATE TABLE effects (note TEXT)").execute(it.store.pool()).await.unwrap();
    it
}

async fn append<E: EventType + Serialize>(it: &Fixture, id: &str, event: E) {
    let event = Event::of(&event).unwrap().with_id(id).unwrap().with_correlation_id(id).unwrap();
    let mut tx = it.store.begin().await.unwrap();
    it.store.outbox().append(&mut tx, &event).await.unwrap();
    tx.commit().await.unwrap();
}

async fn note(db: &mut SqliteConnection, note: String) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO effects VALUES ($1)").bind(note).execute(db).await?;
    Ok(())
}

fn with_quick_retries(subscription: Subscription) -> Subscription {
    subscription.with_retry(RetryPolicy::new([Duration::from_millis(1); 2]).unwrap())
}

#[derive(Default)]
struct Provider {
    is_down: AtomicBool,
    calls: AtomicUsize,
}

async fn charge(order: &Placed, lease: Lease, provider: &Provider) -> anyhow::Result<String> {
    provider.calls.fetch_add(1, SeqCst);
    anyhow::ensure!(!provider.is_down.load(SeqCst), "the provider is unavailable");
    Ok(format!("charged {} as {}", order.0, lease.message_id().as_str()))
}

async fn save(db: &mut SqliteConnection, receipt: &impl ToString) -> anyhow::Result<()> {
    note(db, receipt.to_string()).await
}

async fn notify(_: Paid, _: Lease, provider: &Provider) -> anyhow::Result<()> {
    provider.calls.fetch_add(1, SeqCst);
    Ok(())
}

fn payments(it: &Fixture, provider: &Arc<Provider>) -> Service<SqliteInbox> {
    let router = LeaseRouter::new()
        .event_with_commit(charge, save)
        .event(notify)
        .ignore::<Refunded>()
        .with_state(Arc::clone(provider));
    let subscription = with_quick_retries(orders("payments"));
    // With a higher threshold, one failing message would follow the retry policy.
    let consumer = |store| Consumer::leased(store, router).circuit_breaker_threshold(1);
    it.service().consumer_with(subscription, consumer).relay()
}

#[tokio::test]
async fn lease_router_calls_only_the_function_of_an_event_and_leases_no_ignored_one() {
    let it = shop().await;
    let log_leases = "CREATE TABLE leased (id TEXT); \
        CREATE TRIGGER log AFTER INSERT ON inbox_leases BEGIN INSERT INTO leased VALUES (new.message_id); END";
    sqlx::raw_sql(log_leases).execute(it.store.pool()).await.unwrap();
    let provider = Arc::new(Provider::default());
    while_running(payments(&it, &provider), async {
        append(&it, "a", Placed(1)).await;
        append(&it, "b", Paid(1)).await;
        append(&it, "c", Refunded(1)).await;
        append(&it, "d", Noted(1)).await;
        it.wait_for_rows(APPLIED, &["payments a", "payments b", "payments c"]).await;
        it.wait_for_rows(STORED, &["payments d dead"]).await;
    })
    .await;
    it.wait_for_rows(EFFECTS, &["charged 1 as a"]).await;
    it.wait_for_rows("SELECT id FROM leased ORDER BY 1", &["a", "b", "d"]).await;
    assert_eq!(provider.calls.load(SeqCst), 2);
}

#[tokio::test]
async fn ignored_events_do_not_hide_an_outage_from_the_circuit_breaker() {
    let it = shop().await;
    let provider = Arc::new(Provider { is_down: true.into(), ..Provider::default() });
    while_running(payments(&it, &provider), async {
        append(&it, "order", Placed(1)).await;
        // One call more than the retry policy allows, each after a success of an ignored event.
        for calls in 1..=4 {
            append(&it, &calls.to_string(), Refunded(1)).await;
            eventually(async || provider.calls.load(SeqCst) >= calls, true).await;
        }
        provider.is_down.store(false, SeqCst);
        it.wait_for_rows(EFFECTS, &["charged 1 as order"]).await;
        it.wait_for_rows(STORED, &[]).await;
    })
    .await;
}

/// The error with which the service refuses this consumer.
async fn refusal(it: &Fixture, build: impl FnOnce(SqliteInbox) -> Consumer<SqliteInbox>) -> String {
    let running = it.service().consumer_with(orders("refused"), build).run();
    let ended = tokio::time::timeout(Duration::from_secs(30), running).await.expect("it has started");
    format!("{:#}", anyhow::Error::from(ended.unwrap_err()))
}

async fn call_api(_: Placed, _: Lease) -> anyhow::Result<()> {
    Ok(())
}

async fn ship_all(db: &mut SqliteConnection, orders: &[&Placed]) -> anyhow::Result<Vec<Handled>> {
    for order in orders {
        note(db, format!("shipped {}", order.0)).await?;
    }
    Ok(vec![Handled::Applied; orders.len()])
}

#[tokio::test]
async fn typed_handler_without_a_router_is_refused() {
    let it = shop().await;
    for (error, fix) in [
        (refusal(&it, |store| Consumer::leased(store, leased(call_api))).await, "LeaseRouter::event"),
        (refusal(&it, |store| Consumer::batch(store, typed_batch_fn(ship_all))).await, "event_batch_fn"),
        (refusal(&it, |store| Consumer::new(store, typed_fn(mail))).await, "Router::event"),
    ] {
        assert!(error.contains(fix) && error.contains("accept_mixed_types"), "{error}");
    }
}

#[tokio::test]
async fn batch_function_gets_only_its_event_type() {
    let it = shop().await;
    let handler = event_batch_fn(ship_all).ignore::<Refunded>();
    let service = it.service().consumer_with(orders("shipping"), |store| Consumer::batch(store, handler));
    while_running(service.relay(), async {
        append(&it, "a", Refunded(1)).await;
        append(&it, "b", Placed(2)).await;
        append(&it, "c", Paid(3)).await;
        it.wait_for_rows(APPLIED, &["shipping a", "shipping b"]).await;
        it.wait_for_rows(STORED, &["shipping c dead"]).await;
    })
    .await;
    it.wait_for_rows(EFFECTS, &["shipped 2"]).await;
}

#[tokio::test]
async fn events_without_keys_are_warned_of_once_by_their_producer_and_an_ordered_consumer() {
    logs::capture();
    let it = shop().await;
    let service = it
        .service()
        .consumer(orders("keyless-ordered").ordered(), Router::new().event(ship))
        .consumer(orders("keyless-default"), Router::new().event(ship))
        .consumer_with(orders("keyless-intended").ordered(), |store| {
            Consumer::new(store, Router::new().event(ship)).ordered_keyless()
        });
    while_running(service.relay(), async {
        let mut tx = it.store.begin().await.unwrap();
        let events = [1, 2].map(|number| Event::of(&Placed(number)).unwrap());
        it.store.outbox().append(&mut tx, &events).await.unwrap();
        tx.commit().await.unwrap();
        it.wait_for_rows("SELECT count(*) || '' FROM inbox_messages", &["6"]).await;
    })
    .await;
    let warnings = |consumer| logs::count(&["WARN", consumer, "a message without a key"]);
    assert_eq!(["keyless-ordered", "keyless-default", "keyless-intended"].map(warnings), [1, 0, 0]);
    assert_eq!(logs::count(&["WARN", "an event was appended without a key"]), 1);
}

async fn ship(db: &mut SqliteConnection, order: Placed) -> anyhow::Result<()> {
    note(db, format!("shipped {}", order.0)).await
}

async fn mail(db: &mut SqliteConnection, order: &Placed) -> Result<(), Failure> {
    if order.0 == 0 {
        return Err(Failure::poison("no address"));
    }
    Ok(note(db, format!("mailed {}", order.0)).await?)
}

#[tokio::test]
async fn second_function_for_one_type_is_refused() {
    let it = shop().await;
    let router = Router::new().event(ship).event(mail);
    let error = refusal(&it, |store| Consumer::new(store, router).accept_mixed_types()).await;
    for part in ["routing::mail would replace service::routing::ship for placed version 1", "Router::also"] {
        assert!(error.contains(part), "{error}");
    }
    let router = LeaseRouter::new().event(call_api).event(call_api);
    let error = refusal(&it, |store| Consumer::leased(store, router)).await;
    assert!(error.contains("would replace") && error.contains("its own consumer"), "{error}");
}

#[tokio::test]
async fn merged_router_has_the_routes_of_both_and_refuses_a_shared_one() {
    let it = shop().await;
    let shipping = || Router::new().event(ship);
    let error = refusal(&it, |store| Consumer::new(store, shipping().merge(Router::new().event(mail)))).await;
    assert!(error.contains("would replace"), "{error}");

    let prefix = "paid".to_owned();
    let pay =
        async move |db: &mut SqliteConnection, paid: &Paid| note(db, format!("{prefix} {}", paid.0)).await;
    let router = shipping().merge(Router::new().event(pay).ignore::<Refunded>());
    while_running(it.service().consumer(orders("shop"), router).relay(), async {
        append(&it, "a", Placed(1)).await;
        it.wait_for_rows(EFFECTS, &["shipped 1"]).await;
        append(&it, "b", Paid(2)).await;
        append(&it, "c", Refunded(3)).await;
        append(&it, "d", Noted(4)).await;
        it.wait_for_rows(APPLIED, &["shop a", "shop b", "shop c"]).await;
        it.wait_for_rows(STORED, &["shop d dead"]).await;
        it.wait_for_rows(EFFECTS, &["shipped 1", "paid 2"]).await;
    })
    .await;
}

async fn start(db: &mut SqliteConnection, order: &Placed) -> anyhow::Result<Decision> {
    note(db, format!("started {}", order.0)).await?;
    Ok(Decision::Call)
}

#[tokio::test]
async fn transaction_before_a_call_needs_exactly_one_route() {
    let it = shop().await;
    for (router, expected) in [
        (LeaseRouter::new().before(start).event(call_api), "has no call to precede"),
        (LeaseRouter::new().event(call_api).before(start).before(start), "combine the two"),
    ] {
        let error = refusal(&it, |store| Consumer::leased(store, router)).await;
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn replay_repeats_the_call_but_not_the_transaction_before_it() {
    let it = shop().await;
    let provider = Arc::new(Provider { is_down: true.into(), ..Provider::default() });
    let router =
        LeaseRouter::new().event_with_commit(charge, save).before(start).with_state(Arc::clone(&provider));
    let consumer = |store| Consumer::leased(store, router).without_circuit_breaker();
    while_running(
        it.service().consumer_with(with_quick_retries(orders("payments")), consumer).relay(),
        async {
            append(&it, "a", Placed(1)).await;
            it.wait_for_rows(STORED, &["payments a dead"]).await;
            provider.is_down.store(false, SeqCst);
            let failures = StoredFailures::new(&it.store).unwrap();
            failures.run(&Query::default(), &Bulk::replay(), |_, _, _| {}).await.unwrap();
            it.wait_for_rows(EFFECTS, &["started 1", "charged 1 as a"]).await;
        },
    )
    .await;
    assert_eq!(provider.calls.load(SeqCst), 4);
}

#[tokio::test]
async fn functions_of_one_event_commit_or_roll_back_together() {
    let it = shop().await;
    let service = it.service().consumer(orders("shipping"), Router::new().event(ship).also(mail));
    while_running(service.relay(), async {
        append(&it, "a", Placed(0)).await;
        append(&it, "b", Placed(1)).await;
        it.wait_for_rows(STORED, &["shipping a dead"]).await;
        it.wait_for_rows(EFFECTS, &["shipped 1", "mailed 1"]).await;
    })
    .await;
}

#[tokio::test]
async fn correlation_id_passes_through_a_retry_a_lease_and_a_scheduled_event() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    async fn bill(db: &mut SqliteConnection, order: &Placed, outbox: &SqliteOutbox) -> anyhow::Result<()> {
        anyhow::ensure!(HAS_FAILED.swap(true, SeqCst), "the first attempt fails");
        let own = Event::of(&Noted(order.0))?.with_correlation_id("own")?;
        Ok(outbox.append(db, &[Event::of(&Paid(order.0))?, own]).await?)
    }
    async fn call(paid: &Paid, _: Lease) -> anyhow::Result<u32> {
        Ok(paid.0)
    }
    async fn refund(db: &mut SqliteConnection, order: &u32, outbox: &SqliteOutbox) -> anyhow::Result<()> {
        Ok(outbox.schedule_after(db, &Event::of(&Refunded(*order))?, Duration::ZERO).await?)
    }
    let it = shop().await;
    let billing = Router::new().event(bill).ignore_others().with_state(it.store.outbox());
    let refunds =
        LeaseRouter::new().event_with_commit(call, refund).ignore_others().with_state(it.store.outbox());
    let service = it
        .service()
        .consumer(with_quick_retries(orders("billing")), billing)
        .consumer_with(orders("refunds"), |store| Consumer::leased(store, refunds));
    while_running(service.relay(), async {
        append(&it, "request", Placed(1)).await;
        let events = "SELECT event_type || ' ' || correlation_id FROM outbox_events ORDER BY 1";
        it.wait_for_rows(events, &["noted own", "paid request", "placed request", "refunded request"]).await;
    })
    .await;
}
