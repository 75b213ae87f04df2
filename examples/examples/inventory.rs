//! Reserves one item for each order, or rejects the order when the stock is used up.

use std::path::PathBuf;

use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{EventType, Handled, Router, Service, Subscription, event_type};
use clap::Parser;
use serde::Deserialize;

#[derive(Parser)]
struct Args {
    /// Broker URL, such as amqp://localhost, kafka://localhost:9092 or pulsar://localhost
    #[arg(long, default_value = "sqlqueue:queue.db")]
    broker: String,
    /// SQLite file
    #[arg(long, default_value = "inventory.db")]
    database: PathBuf,
    /// Items in stock when the database is created
    #[arg(long, default_value_t = 1000)]
    stock: u32,
}

#[derive(Deserialize)]
struct OrderPlaced {
    order_id: String,
}
event_type!(OrderPlaced, topic: "orders", type: "order.placed");

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS stock (item TEXT PRIMARY KEY, available INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS reservations (order_id TEXT NOT NULL, status TEXT NOT NULL)";

/// Runs inside the inbox transaction, so a redelivery never decrements the stock twice.
async fn reserve(db: &mut sqlx::SqliteConnection, order: &OrderPlaced) -> anyhow::Result<Handled> {
    let take =
        sqlx::query("UPDATE stock SET available = available - 1 WHERE item = 'widget' AND available > 0");
    let (status, handled) = match take.execute(&mut *db).await?.rows_affected() {
        // A rejection is a result, not a failure: it is committed and not retried.
        0 => ("rejected", Handled::Rejected),
        _ => ("reserved", Handled::Applied),
    };
    sqlx::query("INSERT INTO reservations VALUES ($1, $2)")
        .bind(&order.order_id)
        .bind(status)
        .execute(db)
        .await?;
    Ok(handled)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").init();
    let store = SqliteInbox::open(&args.database, Default::default()).await?;
    sqlx::raw_sql(TABLES).execute(store.pool()).await?;
    let stock = sqlx::query("INSERT INTO stock VALUES ('widget', $1) ON CONFLICT DO NOTHING");
    stock.bind(args.stock).execute(store.pool()).await?;

    let orders = Subscription::topic("inventory-service", OrderPlaced::TOPIC)?;
    Ok(Service::new(store, args.broker).consumer(orders, Router::new().event(reserve)).run().await?)
}
