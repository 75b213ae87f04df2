//! A process that spans several messages. An order is confirmed if it is placed and paid in time, and expires otherwise.
//! Each handler commits the order's state, its events and its timeout together.

use std::time::Duration;

use aftercommit::outbox::OutboxStore as _;
use aftercommit::sql::sqlx::{self, PgConnection};
use aftercommit::sql::{PgInbox, PgOutbox};
use aftercommit::{Event, EventType, Router, Service, Subscription};
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_mins(15);

/// The lock lets several instances start at once.
const TABLES: &str = "
    SELECT pg_advisory_xact_lock(hashtext('checkouts'));
    CREATE TABLE IF NOT EXISTS checkouts (order_id bigint PRIMARY KEY, state text NOT NULL, payment_id text)";

const NEW: &str = "new";
const AWAITING_PAYMENT: &str = "awaiting payment";
const AWAITING_ORDER: &str = "awaiting order";
const CONFIRMED: &str = "confirmed";
const EXPIRED: &str = "expired";

#[derive(Deserialize)]
struct OrderPlaced {
    order_id: i64,
}

impl EventType for OrderPlaced {
    const TOPIC: &str = "orders";
    const TYPE: &str = "order.placed";
}

#[derive(Deserialize)]
struct PaymentReceived {
    order_id: i64,
    payment_id: String,
}

impl EventType for PaymentReceived {
    const TOPIC: &str = "payments";
    const TYPE: &str = "payment.received";
}

#[derive(Serialize, Deserialize)]
struct TimedOut {
    order_id: i64,
}

impl EventType for TimedOut {
    const TOPIC: &str = "checkouts";
    const TYPE: &str = "checkout.timed_out";
}

#[derive(Serialize)]
struct StateChanged {
    order_id: i64,
    state: &'static str,
}

impl EventType for StateChanged {
    const TOPIC: &str = "checkouts";
    const TYPE: &str = "checkout.state_changed";
}

#[derive(Serialize)]
struct RefundRequested {
    order_id: i64,
    payment_id: String,
}

impl EventType for RefundRequested {
    const TOPIC: &str = "checkouts";
    const TYPE: &str = "refund.requested";
}

/// One order's row, which is locked until the handler's transaction ends.
struct Checkout<'a> {
    db: &'a mut PgConnection,
    outbox: &'a PgOutbox,
    order_id: i64,
    state: String,
    payment_id: Option<String>,
}

impl<'a> Checkout<'a> {
    /// Whichever message comes first creates the row and schedules the timeout.
    async fn lock(db: &'a mut PgConnection, outbox: &'a PgOutbox, order_id: i64) -> anyhow::Result<Self> {
        // `SELECT … FOR UPDATE` would lock nothing while the row does not exist.
        let upsert = "INSERT INTO checkouts (order_id, state) VALUES ($1, $2)
                      ON CONFLICT (order_id) DO UPDATE SET state = checkouts.state
                      RETURNING state, payment_id";
        let (state, payment_id): (String, Option<String>) =
            sqlx::query_as(upsert).bind(order_id).bind(NEW).fetch_one(&mut *db).await?;
        if state == NEW {
            let timeout = Event::of(&TimedOut { order_id })?.with_aggregate_id(order_id)?;
            outbox.schedule_after(db, &timeout, TIMEOUT).await?;
        }
        Ok(Self { db, outbox, order_id, state, payment_id })
    }

    async fn enter(&mut self, state: &'static str) -> anyhow::Result<()> {
        let update = sqlx::query("UPDATE checkouts SET state = $2, payment_id = $3 WHERE order_id = $1");
        update.bind(self.order_id).bind(state).bind(&self.payment_id).execute(&mut *self.db).await?;
        self.append(Event::of(&StateChanged { order_id: self.order_id, state })?).await
    }

    async fn refund(&mut self, payment_id: String) -> anyhow::Result<()> {
        self.append(Event::of(&RefundRequested { order_id: self.order_id, payment_id })?).await
    }

    async fn append(&mut self, event: Event) -> anyhow::Result<()> {
        Ok(self.outbox.append(self.db, &event.with_aggregate_id(self.order_id)?).await?)
    }
}

async fn place(db: &mut PgConnection, order: &OrderPlaced, outbox: &PgOutbox) -> anyhow::Result<()> {
    let mut checkout = Checkout::lock(db, outbox, order.order_id).await?;
    match checkout.state.as_str() {
        NEW => checkout.enter(AWAITING_PAYMENT).await,
        AWAITING_ORDER => checkout.enter(CONFIRMED).await,
        _ => Ok(()),
    }
}

async fn pay(db: &mut PgConnection, payment: &PaymentReceived, outbox: &PgOutbox) -> anyhow::Result<()> {
    let mut checkout = Checkout::lock(db, outbox, payment.order_id).await?;
    let next = match checkout.state.as_str() {
        // The payment has overtaken its order, which is on another topic.
        NEW => AWAITING_ORDER,
        AWAITING_PAYMENT => CONFIRMED,
        _ => return checkout.refund(payment.payment_id.clone()).await,
    };
    checkout.payment_id = Some(payment.payment_id.clone());
    checkout.enter(next).await
}

async fn expire(db: &mut PgConnection, timeout: &TimedOut, outbox: &PgOutbox) -> anyhow::Result<()> {
    let mut checkout = Checkout::lock(db, outbox, timeout.order_id).await?;
    // The timeout also arrives for an order that has long been confirmed.
    if matches!(checkout.state.as_str(), CONFIRMED | EXPIRED) {
        return Ok(());
    }
    if let Some(payment_id) = checkout.payment_id.take() {
        checkout.refund(payment_id).await?;
    }
    checkout.enter(EXPIRED).await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").init();
    let database = std::env::var("DATABASE_URL")?;
    let store = PgInbox::connect(&database).await?;
    sqlx::raw_sql(TABLES).execute(store.pool()).await?;

    let mut service = Service::new(store.clone(), std::env::var("BROKER_URL").unwrap_or(database));
    for topic in [OrderPlaced::TOPIC, PaymentReceived::TOPIC, TimedOut::TOPIC] {
        let router = Router::new().event(place).event(pay).event(expire).ignore_others();
        service =
            service.consumer(Subscription::topic("checkout", topic)?, router.with_state(store.outbox()));
    }
    Ok(service.relay().run().await?)
}
