//! Two services with a database, inbox and outbox each. The order service creates orders, and the inventory service
//! reserves or rejects each one and replies. Both run in this process, which exits when every order has a reply.

use std::path::{Path, PathBuf};
use std::time::Duration;

use aftercommit::outbox::{Event, EventError, OutboxStore, Relay};
use aftercommit::sql::{SqliteInbox, SqliteOutbox, sqlx};
use aftercommit::{Consumer, Deduplicator, Destination, Failure, Handled, Message, Subscription, typed_fn};
use anyhow::Context;
use clap::Parser;
use serde::Deserialize;

#[derive(Parser)]
struct Args {
    /// Broker URL, such as amqp://localhost, kafka://localhost:9092 or pulsar://localhost
    #[arg(long, default_value = "sqlqueue:queue.db")]
    broker: String,
    /// Directory for the two SQLite files
    #[arg(long, default_value = ".")]
    directory: PathBuf,
    /// Number of orders. There is stock for 19 out of 20
    #[arg(long, default_value_t = 100)]
    orders: u32,
}

/// The body of the events in both directions.
#[derive(Deserialize)]
struct Order {
    id: String,
    status: String,
}

/// A service's outbox, and where its events go.
struct Events {
    outbox: SqliteOutbox,
    destination: Destination,
}

impl Events {
    fn event(&self, id: &str, status: &str) -> Result<Event, EventError> {
        let body = serde_json::json!({ "id": id, "status": status }).to_string();
        Event::new(self.destination.clone(), Message::new(body).with_id(format!("{id}-{status}")))
    }
}

/// Order service: the order and its event commit together.
///
/// `once` queues with this process's consumer and relay for SQLite's write lock. A transaction from `pool.begin()` polls
/// for that lock, and can time out while they have a backlog.
async fn create_order(checkout: &Deduplicator<SqliteInbox>, events: &Events) -> anyhow::Result<()> {
    let id = uuid::Uuid::new_v4().to_string();
    let created = checkout.once(&id, async |db| {
        sqlx::query("INSERT INTO orders VALUES ($1, 'created')").bind(&id).execute(&mut *db).await?;
        events.outbox.append(db, &[events.event(&id, "created")?]).await?;
        Ok(())
    });
    created.await?;
    Ok(())
}

/// Inventory service: the inbox record, the new stock level and the reply commit together.
async fn reserve(
    db: &mut sqlx::SqliteConnection,
    order: &Order,
    events: &Events,
) -> Result<Handled, Failure> {
    let take = sqlx::query("UPDATE stock SET available = available - 1 WHERE available > 0");
    let (status, handled) = match take.execute(&mut *db).await?.rows_affected() {
        0 => ("rejected", Handled::Rejected),
        _ => ("reserved", Handled::Applied),
    };
    events.outbox.append(db, &[events.event(&order.id, status)?]).await?;
    Ok(handled)
}

/// Order service: records the reply.
async fn update_order(db: &mut sqlx::SqliteConnection, reply: &Order) -> Result<Handled, Failure> {
    let update = sqlx::query("UPDATE orders SET status = $1 WHERE id = $2 AND status = 'created'");
    match update.bind(&reply.status).bind(&reply.id).execute(db).await?.rows_affected() {
        0 => Err(Failure::invariant(format!("order {} is not open", reply.id))),
        _ => Ok(Handled::Applied),
    }
}

async fn open_database(path: &Path, table: &'static str) -> anyhow::Result<SqliteInbox> {
    let inbox = SqliteInbox::open(path, Default::default()).await?;
    inbox.migrate().await?;
    sqlx::query(table).execute(inbox.pool()).await?;
    Ok(inbox)
}

/// Kafka, Pulsar and RocketMQ consumers read the topic itself. Elsewhere a queue is bound to the exchange.
fn channel(routes: bool, topic: &str, consumer: &str) -> anyhow::Result<(Destination, Subscription)> {
    if !routes {
        return Ok((Destination::new(topic), Subscription::new(consumer, topic)?.failures_in_database()));
    }
    let queue = Subscription::new(consumer, format!("{topic}.{consumer}"))?
        .with_binding(topic, "order")
        .failures_in_database();
    Ok((Destination::new(topic).with_routing_key("order"), queue))
}

async fn count(pool: &sqlx::SqlitePool, status: &str) -> sqlx::Result<u32> {
    sqlx::query_scalar("SELECT count(*) FROM orders WHERE status = $1").bind(status).fetch_one(pool).await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("warn,lapin=off").with_writer(std::io::stderr).init();
    let table = "CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, status TEXT NOT NULL)";
    let orders = open_database(&args.directory.join("shop-orders.db"), table).await?;
    let table = "CREATE TABLE IF NOT EXISTS stock AS SELECT 0 AS available";
    let inventory = open_database(&args.directory.join("shop-inventory.db"), table).await?;
    let restock = sqlx::query("UPDATE stock SET available = $1");
    restock.bind(args.orders - args.orders / 20).execute(inventory.pool()).await?;

    let routes = aftercommit::product_of(&args.broker)?.routes;
    let (to_inventory, requests) = channel(routes, "shop.orders", "inventory-service")?;
    let (to_orders, replies) = channel(routes, "shop.replies", "order-service")?;
    let broker = aftercommit::connect(&args.broker).await?;
    broker.declare(&requests).await?;
    broker.declare(&replies).await?;

    let events = Events { outbox: inventory.outbox(), destination: to_orders };
    let reserving = typed_fn(reserve).with_state(events);
    let updating = typed_fn(update_order);
    let consumers = [
        Consumer::new(inventory.clone(), reserving).start(broker.clone(), requests).await?,
        Consumer::new(orders.clone(), updating).start(broker.clone(), replies).await?,
    ];
    let relays = [
        Relay::new(inventory.outbox()).start(broker.clone()).await?,
        Relay::new(orders.outbox()).start(broker).await?,
    ];

    let events = Events { outbox: orders.outbox(), destination: to_inventory };
    let checkout = Deduplicator::builder(orders.clone(), "checkout").start().await?;
    for _ in 0..args.orders {
        create_order(&checkout, &events).await?;
    }
    let replied = tokio::time::timeout(Duration::from_mins(2), async {
        while count(orders.pool(), "created").await? > 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        anyhow::Ok(())
    });
    replied.await.context("some orders have no reply after 2 minutes; see the log")??;

    for consumer in consumers {
        consumer.shut_down();
        consumer.ended().await?;
    }
    for relay in relays {
        relay.shut_down();
        relay.ended().await?;
    }
    for status in ["reserved", "rejected"] {
        println!("{status} {}", count(orders.pool(), status).await?);
    }
    Ok(())
}
