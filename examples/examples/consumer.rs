//! Creates exactly one parcel for each order. The producer sets the key: `with_aggregate_id(order_id)`.
use aftercommit::{EventType, Router, Service, Subscription, sql::PgInbox, sql::sqlx};

#[derive(serde::Deserialize)]
struct OrderPlaced {
    order_id: String,
}
impl EventType for OrderPlaced {
    const TOPIC: &str = "orders";
    const TYPE: &str = "order.placed";
}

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
