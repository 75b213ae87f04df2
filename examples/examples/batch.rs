//! Reserves stock with a batch handler: three statements for up to 100 orders.

use std::path::PathBuf;

use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{Consumer, EventType, Handled, Service, Subscription, event_batch_fn, event_type};
use clap::Parser;
use serde::Deserialize;

#[derive(Parser)]
struct Args {
    /// Broker URL, such as amqp://localhost, kafka://localhost:9092 or pulsar://localhost
    #[arg(long, default_value = "sqlqueue:queue.db")]
    broker: String,
    /// SQLite file
    #[arg(long, default_value = "batch.db")]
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

/// A message that does not decode is dead-lettered alone, and is not part of any batch.
async fn reserve(db: &mut sqlx::SqliteConnection, orders: &[&OrderPlaced]) -> anyhow::Result<Vec<Handled>> {
    // On PostgreSQL, add FOR UPDATE. SQLite has only one writer at a time.
    let select = sqlx::query_scalar("SELECT available FROM stock WHERE item = 'widget'");
    let available: u32 = select.fetch_one(&mut *db).await?;
    let reserved = available.min(orders.len().try_into()?);
    let update = sqlx::query("UPDATE stock SET available = available - $1 WHERE item = 'widget'");
    update.bind(reserved).execute(&mut *db).await?;

    let mut results = vec![Handled::Applied; reserved.try_into()?];
    results.resize(orders.len(), Handled::Rejected);
    let mut insert = sqlx::QueryBuilder::<sqlx::Sqlite>::new("INSERT INTO reservations ");
    insert.push_values(orders.iter().zip(&results), |mut row, (order, handled)| {
        let status = if *handled == Handled::Applied { "reserved" } else { "rejected" };
        row.push_bind(&order.order_id).push_bind(status);
    });
    insert.build().execute(db).await?;
    Ok(results)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").init();
    let store = SqliteInbox::open(&args.database, Default::default()).await?;
    sqlx::raw_sql(TABLES).execute(store.pool()).await?;
    let stock = sqlx::query("INSERT INTO stock VALUES ('widget', $1) ON CONFLICT DO NOTHING");
    stock.bind(args.stock).execute(store.pool()).await?;

    let orders = Subscription::topic("batch-service", OrderPlaced::TOPIC)?;
    let consumer = |store| Consumer::batch(store, event_batch_fn(reserve).ignore_others()).max_batch(100);
    Ok(Service::new(store, args.broker).consumer_with(orders, consumer).run().await?)
}
