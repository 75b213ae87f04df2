//! An HTTP API with an outbox and two consumers. The API places and cancels orders, `inventory` reserves or releases
//! an item for each and replies, and `order-status` records the replies.

use std::path::PathBuf;

use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::sql::{SqliteInbox, SqliteOutbox};
use aftercommit::{Event, EventType, Router, Service, Subscription, event_type};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::put;
use clap::Parser;
use serde::{Deserialize, Serialize};

#[derive(Parser)]
struct Args {
    /// Broker URL, such as amqp://localhost, kafka://localhost:9092 or pulsar://localhost
    #[arg(long, default_value = "sqlqueue:queue.db")]
    broker: String,
    /// SQLite file
    #[arg(long, default_value = "shop.db")]
    database: PathBuf,
    /// Address of the API and the endpoints for health and metrics
    #[arg(long, default_value = "127.0.0.1:8404")]
    listen: String,
    /// Items in stock when the database is created
    #[arg(long, default_value_t = 1000)]
    stock: u32,
}

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS orders (
        id INTEGER PRIMARY KEY,
        is_cancelled INTEGER NOT NULL DEFAULT FALSE, status TEXT NOT NULL DEFAULT 'pending');
    CREATE TABLE IF NOT EXISTS stock (item TEXT PRIMARY KEY, available INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS reservations (order_id INTEGER PRIMARY KEY, status TEXT NOT NULL)";

#[derive(Serialize, Deserialize)]
struct OrderPlaced {
    order_id: i64,
}
event_type!(OrderPlaced, topic: "shop.orders", type: "order.placed", aggregate: |it| format!("order-{}", it.order_id));

#[derive(Serialize, Deserialize)]
struct OrderCancelled {
    order_id: i64,
}
// Events keep their order only within one topic.
event_type!(OrderCancelled, topic: OrderPlaced::TOPIC, type: "order.cancelled", aggregate: |it| format!("order-{}", it.order_id));

#[derive(Serialize, Deserialize)]
struct ReservationChanged {
    order_id: i64,
    status: String,
}
event_type!(ReservationChanged, topic: "shop.reservations", type: "reservation.changed", aggregate: |it| format!("order-{}", it.order_id));

#[derive(Clone)]
struct Shop {
    store: SqliteInbox,
}

impl Shop {
    /// Commits a change and its event together. `sql` affects no row if the change does not apply.
    /// It runs first, because its lock keeps the order's events in order.
    async fn change(&self, id: i64, sql: &'static str, event: Event) -> Result<StatusCode, ApiError> {
        let mut tx = self.store.begin().await?;
        if sqlx::query(sql).bind(id).execute(&mut *tx).await?.rows_affected() == 0 {
            return Ok(StatusCode::CONFLICT);
        }
        self.store.outbox().append(&mut tx, event).await?;
        tx.commit().await?;
        self.store.outbox().wake_relays();
        Ok(StatusCode::ACCEPTED)
    }
}

async fn place(State(shop): State<Shop>, Path(order_id): Path<i64>) -> Result<StatusCode, ApiError> {
    let sql = "INSERT INTO orders (id) VALUES ($1) ON CONFLICT DO NOTHING";
    shop.change(order_id, sql, Event::of(&OrderPlaced { order_id })?).await
}

async fn cancel(State(shop): State<Shop>, Path(order_id): Path<i64>) -> Result<StatusCode, ApiError> {
    let sql = "UPDATE orders SET is_cancelled = TRUE WHERE id = $1 AND NOT is_cancelled";
    shop.change(order_id, sql, Event::of(&OrderCancelled { order_id })?).await
}

async fn show(State(shop): State<Shop>, Path(order_id): Path<i64>) -> Result<Response, ApiError> {
    let select = sqlx::query_scalar("SELECT status FROM orders WHERE id = $1").bind(order_id);
    let status: Option<String> = select.fetch_optional(shop.store.pool()).await?;
    Ok(status.map(|status| status + "\n").ok_or(StatusCode::NOT_FOUND).into_response())
}

/// Logs the cause of a failed request, and returns only a status to the client.
struct ApiError(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for ApiError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        eprintln!("request failed: {:#}", self.0);
        StatusCode::INTERNAL_SERVER_ERROR.into_response()
    }
}

/// The inbox record, the new stock level and the reply commit together.
async fn reserve(
    db: &mut SqliteConnection,
    order: &OrderPlaced,
    outbox: &SqliteOutbox,
) -> anyhow::Result<()> {
    let take = sqlx::query("UPDATE stock SET available = available - 1 WHERE available > 0");
    let status = if take.execute(&mut *db).await?.rows_affected() == 0 { "rejected" } else { "reserved" };
    set_reservation(db, outbox, order.order_id, status).await
}

/// Relies on the order of each key: if it ran before `reserve`, the item would stay reserved.
async fn release(
    db: &mut SqliteConnection,
    order: &OrderCancelled,
    outbox: &SqliteOutbox,
) -> anyhow::Result<()> {
    let restock = "UPDATE stock SET available = available + 1
                   WHERE EXISTS (SELECT 1 FROM reservations WHERE order_id = $1 AND status = 'reserved')";
    sqlx::query(restock).bind(order.order_id).execute(&mut *db).await?;
    set_reservation(db, outbox, order.order_id, "cancelled").await
}

async fn set_reservation(
    db: &mut SqliteConnection,
    outbox: &SqliteOutbox,
    order_id: i64,
    status: &str,
) -> anyhow::Result<()> {
    let upsert = "INSERT INTO reservations VALUES ($1, $2) ON CONFLICT (order_id) DO UPDATE SET status = $2";
    sqlx::query(upsert).bind(order_id).bind(status).execute(&mut *db).await?;
    Ok(outbox.append(db, ReservationChanged { order_id, status: status.to_owned() }).await?)
}

async fn record_status(db: &mut SqliteConnection, reply: &ReservationChanged) -> anyhow::Result<()> {
    let update = sqlx::query("UPDATE orders SET status = $1 WHERE id = $2");
    update.bind(&reply.status).bind(reply.order_id).execute(db).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").init();
    let store = SqliteInbox::open(&args.database, Default::default()).await?;
    sqlx::raw_sql(TABLES).execute(store.pool()).await?;
    let stock = sqlx::query("INSERT INTO stock VALUES ('widget', $1) ON CONFLICT DO NOTHING");
    stock.bind(args.stock).execute(store.pool()).await?;

    let orders = Subscription::topic("inventory", OrderPlaced::TOPIC)?;
    let replies = Subscription::topic("order-status", ReservationChanged::TOPIC)?;
    let service = Service::new(store.clone(), args.broker)
        .consumer(orders, Router::new().event(reserve).event(release).with_state(store.outbox()))
        .consumer(replies, Router::new().event(record_status))
        .relay();

    let api = axum::Router::new()
        .route("/orders/{id}", put(place).delete(cancel).get(show))
        .merge(service.endpoints()?)
        .with_state(Shop { store });
    let listener = tokio::net::TcpListener::bind(args.listen).await?;
    println!("listening on http://{}", listener.local_addr()?);
    let server = axum::serve(listener, api).with_graceful_shutdown(service.handle().stopping());
    Ok(service.run_with(server).await?)
}
