//! Places orders, creates one parcel for each, and announces it.

use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::sql::{SqliteInbox, SqliteOutbox};
use aftercommit::{EventType, Router, Service, Subscription, event_type};

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPlaced {
    order_id: i64,
}
event_type!(OrderPlaced, topic: "orders", type: "order.placed", aggregate: |it| format!("order-{}", it.order_id));

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct ParcelShipped {
    order_id: i64,
}
event_type!(ParcelShipped, topic: "parcels", type: "parcel.shipped", aggregate: |it| format!("order-{}", it.order_id));

async fn open_database(path: &std::path::Path) -> anyhow::Result<SqliteInbox> {
    let store = SqliteInbox::open(path, Default::default()).await?;
    store.migrate().await?;
    let tables = "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY);
                  CREATE TABLE IF NOT EXISTS parcels (order_id INTEGER NOT NULL)";
    sqlx::raw_sql(tables).execute(store.pool()).await?;
    Ok(store)
}

async fn place_order(store: &SqliteInbox, order_id: i64) -> anyhow::Result<()> {
    let mut tx = store.begin().await?;
    sqlx::query("INSERT INTO orders VALUES ($1)").bind(order_id).execute(&mut *tx).await?;
    store.outbox().append(&mut tx, OrderPlaced { order_id }).await?;
    tx.commit().await?;
    println!("order {order_id} is placed");
    Ok(())
}

async fn ship(db: &mut SqliteConnection, order: &OrderPlaced, outbox: &SqliteOutbox) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO parcels VALUES ($1)").bind(order.order_id).execute(&mut *db).await?;
    outbox.append(db, ParcelShipped { order_id: order.order_id }).await?;
    Ok(())
}

async fn notify(_db: &mut SqliteConnection, parcel: &ParcelShipped) -> anyhow::Result<()> {
    println!("order {} has shipped", parcel.order_id);
    Ok(())
}

fn service(store: &SqliteInbox, broker_url: &str) -> anyhow::Result<Service<SqliteInbox>> {
    let orders = Subscription::topic("shipping", OrderPlaced::TOPIC)?;
    let parcels = Subscription::topic("notifier", ParcelShipped::TOPIC)?;
    Ok(Service::new(store.clone(), broker_url)
        .consumer(orders, Router::new().event(ship).with_state(store.outbox()))
        .consumer(parcels, Router::new().event(notify))
        .relay())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_env_filter("info,lapin=off").with_writer(std::io::stderr).init();
    let store = open_database("shipping.db".as_ref()).await?;
    if let Some(order_id) = std::env::args().nth(1) {
        return place_order(&store, order_id.parse()?).await;
    }
    let broker_url = std::env::var("BROKER_URL").unwrap_or("sqlqueue:queue.db".into());
    Ok(service(&store, &broker_url)?.run().await?)
}

#[cfg(test)]
mod tests {
    use aftercommit::Event;
    use aftercommit::testing::{Outcome, TestService};

    use super::*;

    #[tokio::test]
    async fn redelivered_order_ships_once() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let store = open_database(&folder.path().join("test.db")).await?;
        let test = TestService::start(service(&store, "unused")?).await?;

        let placed = Event::of(&OrderPlaced { order_id: 7 })?;
        assert_eq!(test.deliver_to("shipping", &placed).await?, Outcome::Applied);
        assert_eq!(test.deliver_to("shipping", &placed).await?, Outcome::Duplicate);

        assert_eq!(test.appended::<ParcelShipped>().await?, [ParcelShipped { order_id: 7 }]);
        assert_eq!(test.outcomes("notifier"), [Outcome::Applied]);
        Ok(())
    }
}
