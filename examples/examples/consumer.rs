//! Creates exactly one parcel for each order.
use aftercommit::{EventType, Router, Service, Subscription, event_type, sql::PgInbox, sql::sqlx};

#[derive(serde::Deserialize)]
struct OrderPlaced {
    order_id: String,
}
event_type!(OrderPlaced, topic: "orders", type: "order.placed", aggregate: |order| order.order_id);

async fn ship(db: &mut sqlx::PgConnection, order: &OrderPlaced) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO parcels VALUES ($1)").bind(&order.order_id).execute(db).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").init();
    let store = PgInbox::connect(&std::env::var("DATABASE_URL")?).await?;
    let orders = Subscription::topic("shipping", OrderPlaced::TOPIC)?;
    let service = Service::new(store, std::env::var("BROKER_URL").or(std::env::var("DATABASE_URL"))?);
    Ok(service.consumer(orders, Router::new().event(ship).ignore_others()).relay().run().await?)
}
