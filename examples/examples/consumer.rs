//! Creates exactly one parcel for each order.
use aftercommit::{Consumer, Failure, Handled, Retention, Subscription, sql::PgInbox, sql::sqlx, typed_fn};
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Order {
    order_id: String,
}
async fn ship(db: &mut sqlx::PgConnection, order: &Order) -> Result<Handled, Failure> {
    sqlx::query("INSERT INTO parcels VALUES ($1)").bind(&order.order_id).execute(db).await?;
    Ok(Handled::Applied)
}
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = |name: &str, default: &str| std::env::var(name).unwrap_or(default.into());
    let broker = aftercommit::connect(&url("BROKER_URL", "amqp://guest:guest@127.0.0.1:25472")).await?;
    let store = PgInbox::connect(&url("DATABASE_URL", "postgres://aftercommit@127.0.0.1:25432")).await?;
    store.migrate().await?;
    let create = "SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS parcels (order_id text)";
    sqlx::raw_sql(create).execute(store.pool()).await?;
    let orders = Subscription::new("shipping", "shipping")?.with_binding("orders.events", "order.created");
    let orders = orders.failures_in_database();
    broker.declare(&orders).await?;
    let consumer = Consumer::new(store, typed_fn(ship));
    Ok(consumer.retention(Retention::days(7)).run(broker, orders, aftercommit::shutdown_signal()).await?)
}
