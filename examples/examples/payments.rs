//! Charges each order once through an HTTP API, in lease mode. The example `payment_provider` is such an API.

use std::path::PathBuf;
use std::time::Duration;

use aftercommit::sql::{SqliteInbox, sqlx};
use aftercommit::{EventType, Lease, LeaseRouter, RetryPolicy, Service, Subscription, event_type};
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
struct OrderPlaced {
    order_id: String,
}
event_type!(OrderPlaced, topic: "orders", type: "order.placed");

struct Charge {
    id: String,
}

#[derive(Clone)]
struct Provider {
    http: ureq::Agent,
    url: String,
}

/// Runs outside any transaction, and again after a failure or crash. The idempotency key makes that harmless.
async fn charge(order: &OrderPlaced, lease: &Lease, provider: &Provider) -> anyhow::Result<Charge> {
    let request = provider.http.post(&provider.url).header("Idempotency-Key", lease.idempotency_key());
    let body = order.order_id.clone();
    let id = tokio::task::spawn_blocking(move || request.send(body)?.body_mut().read_to_string()).await??;
    Ok(Charge { id })
}

/// Commits once, together with the inbox record.
async fn record(db: &mut sqlx::SqliteConnection, order: &OrderPlaced, charge: &Charge) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO payments VALUES ($1, $2)")
        .bind(&order.order_id)
        .bind(&charge.id)
        .execute(db)
        .await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").init();
    let store = SqliteInbox::open(&args.database, Default::default()).await?;
    let table = "CREATE TABLE IF NOT EXISTS payments (order_id TEXT NOT NULL, charge_id TEXT NOT NULL)";
    sqlx::query(table).execute(store.pool()).await?;

    let timeout = Some(Duration::from_secs(10));
    let http = ureq::Agent::config_builder().proxy(None).timeout_global(timeout).build().new_agent();
    let provider = Provider { http, url: args.provider };
    let router = LeaseRouter::new().event_with_commit(charge, record).ignore_others().with_state(provider);

    // While the provider is unavailable, the service's circuit breaker keeps the orders from using up these retries.
    let retry = RetryPolicy::new([Duration::from_millis(200), Duration::from_secs(2)])?;
    let orders = Subscription::topic("payment-service", OrderPlaced::TOPIC)?.with_retry(retry);
    Ok(Service::new(store, args.broker).consumer(orders, router).run().await?)
}
