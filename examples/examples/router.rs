//! Handles each event type and schema version with its own handler. Any other message is dead-lettered.

use std::path::PathBuf;

use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{Consumer, Failure, Handled, Router, Subscription, shutdown_signal, typed_fn};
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
#[serde(rename_all = "camelCase")]
struct Order {
    order_id: String,
}

/// Version 2 of `order.created` renamed the field.
#[derive(Deserialize)]
struct OrderV2 {
    order: String,
}

async fn create_v1(db: &mut sqlx::SqliteConnection, event: &Order) -> Result<Handled, Failure> {
    create(db, &event.order_id).await
}

async fn create_v2(db: &mut sqlx::SqliteConnection, event: &OrderV2) -> Result<Handled, Failure> {
    create(db, &event.order).await
}

async fn create(db: &mut sqlx::SqliteConnection, order_id: &str) -> Result<Handled, Failure> {
    sqlx::query("INSERT INTO orders VALUES ($1, 'open')").bind(order_id).execute(db).await?;
    Ok(Handled::Applied)
}

async fn cancel(db: &mut sqlx::SqliteConnection, order: &Order) -> Result<Handled, Failure> {
    let update = sqlx::query("UPDATE orders SET status = 'cancelled' WHERE order_id = $1");
    match update.bind(&order.order_id).execute(db).await?.rows_affected() {
        // A retry would not find it either, so this failure dead-letters the message at once.
        0 => Err(Failure::invariant(format!("cannot cancel unknown order {}", order.order_id))),
        _ => Ok(Handled::Applied),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("warn,lapin=off").with_writer(std::io::stderr).init();
    let inbox = SqliteInbox::open(&args.database, Default::default()).await?;
    inbox.migrate().await?;
    let table = "CREATE TABLE IF NOT EXISTS orders (order_id TEXT NOT NULL, status TEXT NOT NULL)";
    sqlx::query(table).execute(inbox.pool()).await?;

    // Kafka, Pulsar and RocketMQ consumers read the topic itself. Elsewhere a queue is bound to the exchange.
    let orders = if aftercommit::product_of(&args.broker)?.routes {
        Subscription::new("router-service", "router.orders")?
            .with_binding("orders.changes", "order.created")
            .with_binding("orders.changes", "order.cancelled")
    } else {
        Subscription::new("router-service", "orders.changes")?
    };
    let orders = orders.failures_in_database();
    let broker = aftercommit::connect(&args.broker).await?;
    broker.declare(&orders).await?;

    println!("consuming from {}; stop with Ctrl-C", orders.source);
    let router = Router::new()
        .on("order.created", 1, typed_fn(create_v1))
        .on("order.created", 2, typed_fn(create_v2))
        .on("order.cancelled", 1, typed_fn(cancel));
    Ok(Consumer::new(inbox, router).run(broker, orders, shutdown_signal()).await?)
}
