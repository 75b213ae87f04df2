//! `demo --console`: a shop in a temporary folder, whose orders pass through the outbox, a queue file and three consumers.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit::core::{BoxError, Fault};
use aftercommit::inbox::InboxStore as _;
use aftercommit::outbox::{Event, Relay};
use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{
    Broker, Consumer, Destination, Failure, Handled, Message, Retention, RetryPolicy, Running, Subscription,
    handler_fn,
};
use aftercommit_diagnostics::command::CommandError;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::console::{Server, credentials};
use crate::database::Database;
use crate::interrupt::stoppable;
use crate::output;

/// Placed at once, so that every page has something to show.
const FIRST_ORDERS: u32 = 150;
const ORDER_INTERVAL: Duration = Duration::from_millis(500);
const COUNTRIES: [&str; 5] = ["DE", "FR", "US", "JP", "BR"];

/// The orders whose tax rate counts as added since they failed, so that a replay succeeds.
type Fixed = Arc<Mutex<HashSet<u64>>>;

pub(super) async fn run(listen: Option<&str>) -> Result<u8, CommandError> {
    let server = Server::bind(listen, credentials::load(None)?).await?;
    let folder = tempfile::tempdir().map_err(CommandError::context("failed to create a temporary folder"))?;
    let failed = |error: BoxError| {
        CommandError::failed(
            format!("the demo failed: {error}"),
            "check that TMPDIR is writable and has space",
        )
    };
    stoppable("stopping the shop and removing its files", async |stop| {
        let store = SqliteInbox::open(folder.path().join("shop.db"), Default::default()).await.map_err(|error| failed(error.into()))?;
        let queue = aftercommit::sqlqueue::Config::at(folder.path().join("queue.db"))?;
        let (consumers, relay) = start(&store, queue, stop).await.map_err(failed)?;
        output::err("orders are arriving, and some fail: replay those that lack a tax rate, which has since been added");
        let database = Database::Sqlite(store.clone());
        let serve = server.serve(database.admin()?, |console| console.name("demo shop"), stop);
        let produce = async {
            let mut placed = FIRST_ORDERS;
            while stop.run_until_cancelled(tokio::time::sleep(ORDER_INTERVAL)).await.is_some() {
                place_orders(&store, placed..placed + 1, stop).await.inspect_err(|_| stop.cancel())?;
                placed += 1;
            }
            Ok(())
        };
        let (served, produced, consumed, relayed) =
            tokio::join!(serve, produce, consumers.until(stop.cancelled()), relay.until(stop.cancelled()));
        database.close().await;
        produced.and(consumed.map_err(Into::into)).and(relayed.map_err(Into::into)).map_err(failed)?;
        served
    })
    .await
}

async fn start(
    store: &SqliteInbox,
    queue: aftercommit::sqlqueue::Config,
    stop: &CancellationToken,
) -> Result<(Running, aftercommit::outbox::Running), BoxError> {
    store.migrate().await?;
    sqlx::raw_sql("CREATE TABLE effects (consumer TEXT NOT NULL, order_number INTEGER NOT NULL)")
        .execute(store.pool())
        .await?;
    let (broker, fixed): (Arc<dyn Broker>, Fixed) =
        (aftercommit::sqlqueue::connect(queue).await?, Fixed::default());
    let consumer = async |name: &'static str, has_stored_failures: bool| {
        let retry = RetryPolicy::new([2, 30, 120].map(Duration::from_secs))?;
        let subscription = Subscription::new(name, format!("{name}.orders"))?
            .with_binding("orders", "order.created")
            .confirm_new_consumer()
            .with_retry(retry);
        let subscription = if has_stored_failures { subscription } else { subscription.failures_at_broker() };
        broker.declare(&subscription).await?;
        let fixed = Arc::clone(&fixed);
        let handler = handler_fn(move |db, message| Box::pin(handle(name, db, message, Arc::clone(&fixed))));
        let consumer = Consumer::new(store.clone(), handler)
            .without_circuit_breaker()
            .retention(Retention::days(7))
            .lag_every(Some(Duration::from_secs(2)));
        Ok::<_, BoxError>(consumer.start(Arc::clone(&broker), subscription).await?)
    };
    let consumers = consumer("billing", true)
        .await?
        .join(consumer("shipping", true).await?)
        .join(consumer("statistics", false).await?);
    place_orders(store, 0..FIRST_ORDERS, stop).await?;
    Ok((consumers, Relay::new(store.outbox()).attempts(1).start(broker).await?))
}

async fn handle(
    consumer: &str,
    db: &mut sqlx::SqliteConnection,
    message: &Message,
    fixed: Fixed,
) -> Result<Handled, Failure> {
    let order: Value = aftercommit::inbox::json(message)?;
    let number = order["number"].as_u64().unwrap_or_default();
    let is_first_attempt = || fixed.lock().insert(number);
    match consumer {
        "billing" if !order["total"].is_number() => {
            return Err(Failure::poison(format!("the total of order {number} is not a number")));
        }
        "billing" if order["country"] == "NO" && is_first_attempt() => {
            return Err(Failure::invariant(format!("order {number}: no tax rate for country NO")));
        }
        "shipping" if number.is_multiple_of(67) => {
            return Err(Failure::transient(format!("the carrier returned HTTP 503 for order {number}")));
        }
        _ => {}
    }
    sqlx::query("INSERT INTO effects VALUES ($1, $2)")
        .bind(consumer)
        .bind(number.cast_signed())
        .execute(db)
        .await?;
    Ok(Handled::Applied)
}

/// Retries after the busy timeout, because consumers with a backlog hold the write lock almost continuously.
/// Returns `None` on shutdown.
async fn begin(
    store: &SqliteInbox,
    stop: &CancellationToken,
) -> sqlx::Result<Option<sqlx::SqliteTransaction<'static>>> {
    while !stop.is_cancelled() {
        match store.pool().begin_with("BEGIN IMMEDIATE").await {
            Err(error) if store.classify(&error) == Some(Fault::Conflict) => {}
            result => return result.map(Some),
        }
    }
    Ok(None)
}

async fn place_orders(
    store: &SqliteInbox,
    orders: std::ops::Range<u32>,
    stop: &CancellationToken,
) -> Result<(), BoxError> {
    let Some(mut transaction) = begin(store, stop).await? else { return Ok(()) };
    let outbox = store.outbox();
    for number in orders.map(|index| 1001 + index) {
        let country =
            if number.is_multiple_of(13) { "NO" } else { COUNTRIES[number as usize % COUNTRIES.len()] };
        let total =
            if number.is_multiple_of(59) { json!("19,90 €") } else { json!(1990 + number % 70 * 100) };
        let body = json!({ "number": number, "country": country, "total": total, "items": [{ "sku": "tea-500g", "quantity": 1 + number % 3 }] });
        let event = |id: String, exchange: &str, kind: &str| {
            let mut message = Message::new(body.to_string())
                .with_id(id)
                .with_type(kind)
                .with_key(format!("order-{number}"));
            message.aggregate_id = Some(format!("order-{number}"));
            message.headers.set("channel", "web");
            message.headers.set("authorization", "Bearer demo");
            Event::new(Destination::new(exchange).with_routing_key(kind), message)
        };
        outbox
            .append(&mut transaction, &[event(format!("order-{number}"), "orders", "order.created")?])
            .await?;
        // The exchange does not exist, so the first event fails and blocks the second.
        if number < 1001 + FIRST_ORDERS && number.is_multiple_of(60) {
            let points = |sequence| {
                event(format!("points-{number}-{sequence}"), "loyalty", "points.earned")?
                    .with_sequence(sequence)
            };
            outbox.append(&mut transaction, &[points(1)?, points(2)?]).await?;
        }
        if number.is_multiple_of(40) {
            let tomorrow = SystemTime::now() + Duration::from_hours(24);
            outbox
                .schedule(
                    &mut transaction,
                    &[event(format!("review-{number}"), "orders", "review.requested")?],
                    tomorrow,
                )
                .await?;
        }
    }
    Ok(transaction.commit().await?)
}

#[cfg(test)]
mod tests {
    use aftercommit::sql::SqliteInboxOptions;

    use super::*;

    #[tokio::test]
    async fn order_waits_beyond_the_busy_timeout_until_the_lock_is_released_or_shutdown() {
        let folder = tempfile::tempdir().unwrap();
        let options = SqliteInboxOptions::default().busy_timeout(Duration::from_millis(1));
        let store = SqliteInbox::open(folder.path().join("shop.db"), options).await.unwrap();
        store.migrate().await.unwrap();
        let (running, stop) = (CancellationToken::new(), CancellationToken::new());
        let holder = begin(&store, &running).await.unwrap().unwrap();
        let stopped = tokio::time::timeout(Duration::from_secs(60), place_orders(&store, 1..2, &stop));
        tokio::join!(biased; stopped, async { stop.cancel() }).0.unwrap().unwrap();
        let mut placing = std::pin::pin!(place_orders(&store, 0..1, &running));
        tokio::time::timeout(Duration::from_millis(200), &mut placing).await.unwrap_err();
        holder.rollback().await.unwrap();
        placing.await.unwrap();
        let ids =
            sqlx::query_scalar::<_, String>("SELECT event_id FROM outbox_events").fetch_all(store.pool());
        assert_eq!(ids.await.unwrap(), ["order-1001"]);
    }
}
