//! Charges each order once through an HTTP API, in lease mode. The example `payment_provider` is such an API.

use std::path::PathBuf;
use std::time::Duration;

use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{
    Consumer, Failure, Handled, Lease, RetryPolicy, Subscription, leased_with_state, shutdown_signal,
};
use clap::Parser;
use serde::Deserialize;

#[derive(Parser)]
struct Args {
    /// Broker URL, such as amqp://localhost, kafka://localhost:9092 or pulsar://localhost
    #[arg(long, default_value = "sqlqueue:queue.db")]
    broker: String,
    /// SQLite file
    #[arg(long, default_value = "payments.db")]
    database: PathBuf,
    /// URL that accepts charges
    #[arg(long, default_value = "http://127.0.0.1:8402/charges")]
    provider: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Order {
    order_id: String,
}

struct Charge {
    order_id: String,
    id: String,
}

struct Provider {
    http: ureq::Agent,
    url: String,
}

/// Runs outside any transaction, and again after a failure or crash. The idempotency key makes that harmless.
async fn charge(order: Order, lease: Lease, provider: &Provider) -> Result<Charge, Failure> {
    let request = provider.http.post(&provider.url).header("Idempotency-Key", lease.idempotency_key());
    let body = order.order_id.clone();
    let id = tokio::task::spawn_blocking(move || request.send(body)?.body_mut().read_to_string()).await??;
    Ok(Charge { order_id: order.order_id, id })
}

/// Commits once, together with the inbox record.
async fn record(db: &mut sqlx::SqliteConnection, charge: &Charge) -> Result<Handled, Failure> {
    sqlx::query("INSERT INTO payments VALUES ($1, $2)")
        .bind(&charge.order_id)
        .bind(&charge.id)
        .execute(db)
        .await?;
    Ok(Handled::Applied)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("warn,lapin=off").with_writer(std::io::stderr).init();
    let inbox = SqliteInbox::open(&args.database, Default::default()).await?;
    inbox.migrate().await?;
    let table = "CREATE TABLE IF NOT EXISTS payments (order_id TEXT NOT NULL, charge_id TEXT NOT NULL)";
    sqlx::query(table).execute(inbox.pool()).await?;

    // Kafka, Pulsar and RocketMQ consumers read the topic itself. Elsewhere a queue is bound to the exchange.
    let orders = if aftercommit::product_of(&args.broker)?.routes {
        Subscription::new("payment-service", "payment.orders")?.with_binding("orders.events", "order.created")
    } else {
        Subscription::new("payment-service", "orders.events")?
    };
    let orders = orders.failures_in_database();
    let orders = orders.with_retry(RetryPolicy::new([Duration::from_millis(200), Duration::from_secs(2)])?);
    let broker = aftercommit::connect(&args.broker).await?;
    broker.declare(&orders).await?;

    println!("consuming from {}; stop with Ctrl-C", orders.source);
    let timeout = Some(Duration::from_secs(10));
    let http = ureq::Agent::config_builder().proxy(None).timeout_global(timeout).build().new_agent();
    let handler = leased_with_state(Provider { http, url: args.provider }, charge).commit_with_fn(record);
    // While the provider is unavailable, the orders wait instead of becoming dead letters.
    Ok(Consumer::leased(inbox, handler).circuit_breaker().run(broker, orders, shutdown_signal()).await?)
}
