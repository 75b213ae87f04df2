//! Routing by event type in both modes, and the warnings for a function that gets too much or nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use aftercommit::outbox::OutboxStore as _;
use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::sql::{SqliteInbox, SqliteOutbox};
use aftercommit::{
    Consumer, Event, EventType, Failure, Handled, Lease, LeaseRouter, Message, RetryPolicy, Router, Service,
    Subscription, leased, raw_batch_fn,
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

#[tokio::test]
async fn handler_without_a_router_gets_every_type_with_one_warning() {
    async fn any_order(_: Placed, _: Lease) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }
    async fn batch(_: &mut SqliteConnection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        Ok(vec![Handled::Applied; messages.len()])
    }
    logs::capture();
    let it = shop().await;
    let service = it
        .service()
        .consumer_with(orders("untyped-lease"), |store| Consumer::leased(store, leased(any_order)))
        .consumer_with(orders("untyped-batch"), |store| Consumer::batch(store, raw_batch_fn(batch)))
        .consumer_with(orders("untyped-audit"), |store| {
            Consumer::batch(store, raw_batch_fn(batch)).accept_mixed_types()
        });
    let count = "SELECT count(*) || '' FROM inbox_messages";
    let warnings = |consumer| logs::count(&["WARN", consumer, "passes both placed and refunded"]);
    while_running(service.relay(), async {
        append(&it, "a", Placed(1)).await;
        append(&it, "b", Placed(2)).await;
        it.wait_for_rows(count, &["6"]).await;
        assert_eq!(warnings("untyped-"), 0);
        append(&it, "c", Refunded(1)).await;
        append(&it, "d", Refunded(2)).await;
        it.wait_for_rows(count, &["12"]).await;
    })
    .await;
    assert_eq!(["untyped-lease", "untyped-batch", "untyped-audit"].map(warnings), [1, 1, 0]);
}

#[tokio::test]
async fn events_without_keys_are_warned_of_once_by_their_producer_and_an_ordered_consumer() {
    logs::capture();
    let it = shop().await;
    let service = it
        .service()
        .consumer(orders("keyless-ordered").ordered(), Router::new().event(ship))
        .consumer(orders("keyless-unordered"), Router::new().event(ship))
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
    assert_eq!(["keyless-ordered", "keyless-unordered", "keyless-intended"].map(warnings), [1, 0, 0]);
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
async fn replaced_function_is_named_at_startup() {
    logs::capture();
    let it = shop().await;
    let service = it.service().consumer(orders("shipping"), Router::new().event(ship).event(mail));
    while_running(service.relay(), async {
        assert_eq!(logs::count(&["WARN", "never calls service::routing::ship", "routing::mail", "also"]), 1);
        append(&it, "a", Placed(1)).await;
        it.wait_for_rows(EFFECTS, &["mailed 1"]).await;
    })
    .await;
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
