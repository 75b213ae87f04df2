//! Creates one parcel for each order and announces it.

use aftercommit::outbox::{Event, OutboxStore, Relay};
use aftercommit::sql::{SqliteInbox, SqliteOutbox, sqlx};
use aftercommit::{Broker, Consumer, Destination, Failure, Handled, Message, Outgoing, Subscription};
use aftercommit::{shutdown_signal, typed_fn};

#[derive(serde::Serialize, serde::Deserialize)]
struct Order {
    id: String,
}

async fn ship(
    db: &mut sqlx::SqliteConnection,
    order: &Order,
    outbox: &SqliteOutbox,
) -> Result<Handled, Failure> {
    sqlx::query("INSERT INTO parcels (order_id) VALUES ($1)").bind(&order.id).execute(&mut *db).await?;

    let message = Message::new(serde_json::to_vec(order)?).with_id(format!("shipped-{}", order.id));
    let destination = Destination::new("parcels").with_routing_key("parcel.shipped");
    outbox.append(db, &[Event::new(destination, message)?]).await?;
    Ok(Handled::Applied)
}

async fn notify(_db: &mut sqlx::SqliteConnection, order: &Order) -> Result<Handled, Failure> {
    println!("order {} has shipped", order.id);
    Ok(Handled::Applied)
}

async fn open_database(path: &std::path::Path) -> anyhow::Result<SqliteInbox> {
    let inbox = SqliteInbox::open(path, Default::default()).await?;
    inbox.migrate().await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS parcels (order_id TEXT NOT NULL)").execute(inbox.pool()).await?;
    Ok(inbox)
}

async fn place_order(broker: &dyn Broker, id: String) -> anyhow::Result<()> {
    let order = Order { id };
    let message = Message::new(serde_json::to_vec(&order)?).with_id(format!("created-{}", order.id));
    let destination = Destination::new("orders").with_routing_key("order.created");
    broker.publisher().await?.publish(Outgoing::new(destination, message)).await?;
    println!("order {} is published", order.id);
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_env_filter("warn,lapin=off").with_writer(std::io::stderr).init();
    let url = std::env::var("BROKER_URL").unwrap_or("sqlqueue:queue.db".into());
    let broker = aftercommit::connect(&url).await?;

    let orders = Subscription::new("shipping", "shipping.orders")?
        .with_binding("orders", "order.created")
        .failures_in_database();
    let parcels = Subscription::new("notifier", "notifier.parcels")?
        .with_binding("parcels", "parcel.shipped")
        .failures_in_database();
    broker.declare(&orders).await?;
    broker.declare(&parcels).await?;
    if let Some(id) = std::env::args().nth(1) {
        return place_order(&*broker, id).await;
    }

    let inbox = open_database("shipping.db".as_ref()).await?;
    let relay = Relay::new(inbox.outbox());
    let handler = typed_fn(ship).with_state(inbox.outbox());
    let shipping = Consumer::new(inbox.clone(), handler).circuit_breaker();
    let notifier = Consumer::new(inbox, typed_fn(notify));

    println!("waiting for orders; stop with Ctrl-C");
    tokio::try_join!(
        async { anyhow::Ok(shipping.run(broker.clone(), orders, shutdown_signal()).await?) },
        async { anyhow::Ok(notifier.run(broker.clone(), parcels, shutdown_signal()).await?) },
        async { anyhow::Ok(relay.run(broker.clone(), shutdown_signal()).await?) },
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_order_gets_a_parcel_and_an_event() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let inbox = open_database(&folder.path().join("test.db")).await?;
        let mut tx = inbox.pool().begin().await?;

        let handled = ship(&mut tx, &Order { id: "7".into() }, &inbox.outbox()).await;

        assert!(matches!(handled, Ok(Handled::Applied)), "{handled:?}");
        let sql = "SELECT order_id, event_id FROM parcels, outbox_events";
        let rows: Vec<(String, String)> = sqlx::query_as(sql).fetch_all(&mut *tx).await?;
        assert_eq!(rows, [("7".into(), "shipped-7".into())]);
        Ok(())
    }
}
