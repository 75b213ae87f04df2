//! A process that spans several messages. An order that is placed and paid in time is paid out to its seller. Otherwise it
//! expires, and its payment is refunded. Each handler commits the order's state, its events and its timeout together.

use std::time::Duration;

use aftercommit::sql::sqlx::{self, PgConnection};
use aftercommit::sql::{PgInbox, PgOutbox};
use aftercommit::{Decision, EventType, Lease, LeaseRouter, Router, Service, Subscription, event_type};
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
const PAYING_OUT: &str = "paying out";
const COMPLETED: &str = "completed";
const EXPIRED: &str = "expired";

#[derive(Deserialize)]
struct OrderPlaced {
    order_id: i64,
}
event_type!(OrderPlaced, topic: "orders", type: "order.placed");

#[derive(Deserialize)]
struct PaymentReceived {
    order_id: i64,
    payment_id: String,
}
event_type!(PaymentReceived, topic: "payments", type: "payment.received");

#[derive(Serialize, Deserialize)]
struct TimedOut {
    order_id: i64,
}
event_type!(TimedOut, topic: "checkouts", type: "checkout.timed_out", aggregate: |event| event.order_id);

#[derive(Serialize)]
struct StateChanged {
    order_id: i64,
    state: &'static str,
}
event_type!(StateChanged, topic: "checkouts", type: "checkout.state_changed", aggregate: |event| event.order_id);

#[derive(Serialize)]
struct RefundRequested {
    order_id: i64,
    payment_id: String,
}
event_type!(RefundRequested, topic: "checkouts", type: "refund.requested", aggregate: |event| event.order_id);

#[derive(Serialize, Deserialize)]
struct PayoutRequested {
    order_id: i64,
}
event_type!(PayoutRequested, topic: "payouts", type: "payout.requested", aggregate: |event| event.order_id);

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
            outbox.schedule_after(db, TimedOut { order_id }, TIMEOUT).await?;
        }
        Ok(Self { db, outbox, order_id, state, payment_id })
    }

    async fn enter(&mut self, state: &'static str) -> anyhow::Result<()> {
        let update = sqlx::query("UPDATE checkouts SET state = $2, payment_id = $3 WHERE order_id = $1");
        update.bind(self.order_id).bind(state).bind(&self.payment_id).execute(&mut *self.db).await?;
        self.outbox.append(self.db, StateChanged { order_id: self.order_id, state }).await?;
        if state == CONFIRMED {
            self.outbox.append(self.db, PayoutRequested { order_id: self.order_id }).await?;
        }
        Ok(())
    }

    async fn refund(&mut self, payment_id: String) -> anyhow::Result<()> {
        Ok(self.outbox.append(self.db, RefundRequested { order_id: self.order_id, payment_id }).await?)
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
    // A payout that has started may succeed, even if its call has failed so far.
    if matches!(checkout.state.as_str(), PAYING_OUT | COMPLETED | EXPIRED) {
        return Ok(());
    }
    if let Some(payment_id) = checkout.payment_id.take() {
        checkout.refund(payment_id).await?;
    }
    checkout.enter(EXPIRED).await
}

/// Commits before the call, so either this finds the order expired, or the timeout finds the payout started.
async fn start_payout(
    db: &mut PgConnection,
    payout: &PayoutRequested,
    outbox: &PgOutbox,
) -> anyhow::Result<Decision> {
    let mut checkout = Checkout::lock(db, outbox, payout.order_id).await?;
    if checkout.state != CONFIRMED {
        return Ok(Decision::Skip);
    }
    checkout.enter(PAYING_OUT).await?;
    Ok(Decision::Call)
}

/// Stands in for the call to a payment provider.
async fn pay_out(payout: &PayoutRequested, lease: &Lease) -> anyhow::Result<()> {
    println!("paying out order {} with the idempotency key {}", payout.order_id, lease.idempotency_key());
    Ok(())
}

async fn complete(db: &mut PgConnection, payout: &PayoutRequested, outbox: &PgOutbox) -> anyhow::Result<()> {
    Checkout::lock(db, outbox, payout.order_id).await?.enter(COMPLETED).await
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
    let payouts = Subscription::topic("payouts", PayoutRequested::TOPIC)?;
    let router = LeaseRouter::new().event_with_commit(pay_out, complete).before(start_payout);
    Ok(service.consumer(payouts, router.with_state(store.outbox())).relay().run().await?)
}
