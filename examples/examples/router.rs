//! Handles each event type and schema version with its own handler. Any other message is dead-lettered.

use std::path::PathBuf;

use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{EventType, Failure, Router, Service, Subscription, event_type};
use clap::Parser;
use serde::Deserialize;

#[derive(Parser)]
struct Args {
    /// Broker URL, such as amqp://localhost, kafka://localhost:9092 or pulsar://localhost
    #[arg(long, default_value = "sqlqueue:queue.db")]
    broker: String,
    /// SQLite file
    #[arg(long, default_value = "router.db")]
    database: PathBuf,
}

#[derive(Deserialize)]
struct OrderPlaced {
    order_id: String,
}
event_type!(OrderPlaced, topic: "orders.changes", type: "order.placed");

/// Version 2 of `order.placed` renamed the field.
#[derive(Deserialize)]
struct OrderPlacedV2 {
    order: String,
}
event_type!(OrderPlacedV2, topic: "orders.changes", type: "order.placed", version: 2);

#[derive(Deserialize)]
struct OrderCancelled {
    order_id: String,
}
event_type!(OrderCancelled, topic: "orders.changes", type: "order.cancelled");

async fn create_v1(db: &mut sqlx::SqliteConnection, event: &OrderPlaced) -> anyhow::Result<()> {
    create(db, &event.order_id).await
}

async fn create_v2(db: &mut sqlx::SqliteConnection, event: &OrderPlacedV2) -> anyhow::Result<()> {
    create(db, &event.order).await
}

async fn create(db: &mut sqlx::SqliteConnection, order_id: &str) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO orders VALUES ($1, 'open')").bind(order_id).execute(db).await?;
    Ok(())
}

async fn cancel(db: &mut sqlx::SqliteConnection, order: &OrderCancelled) -> anyhow::Result<()> {
    let update = sqlx::query("UPDATE orders SET status = 'cancelled' WHERE order_id = $1");
    match update.bind(&order.order_id).execute(db).await?.rows_affected() {
        // A retry would not find it either, so this failure dead-letters the message at once.
        0 => anyhow::bail!(Failure::invariant(format!("cannot cancel unknown order {}", order.order_id))),
        _ => Ok(()),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").init();
    let store = SqliteInbox::open(&args.database, Default::default()).await?;
    let table = "CREATE TABLE IF NOT EXISTS orders (order_id TEXT NOT NULL, status TEXT NOT NULL)";
    sqlx::query(table).execute(store.pool()).await?;

    let orders = Subscription::topic("router-service", OrderPlaced::TOPIC)?;
    let router = Router::new().event(create_v1).event(create_v2).event(cancel);
    Ok(Service::new(store, args.broker).consumer(orders, router).run().await?)
}
