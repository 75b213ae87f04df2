//! Runs a service on a broker that aftercommit does not know, with a duplicate, a retry and a dead letter. Ctrl-C stops it.

mod broker;

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::SqliteConnection;
use aftercommit::{
    Destination, Event, Failure, Handled, Message, Outgoing, Publisher as _, RetryPolicy, Service,
    Subscription, raw_fn,
};

use broker::MinimalBroker;

async fn ship(_db: &mut SqliteConnection, order: &Message) -> Result<Handled, Failure> {
    static FIRST_TRY: LazyLock<Instant> = LazyLock::new(Instant::now);
    let has_courier = || FIRST_TRY.elapsed() > Duration::from_millis(200);
    match order.id.as_deref() {
        Some(b"invalid") => Err(Failure::poison("the order has no address")),
        Some(b"delayed") if !has_courier() => Err(Failure::transient("no courier is available yet")),
        _ => Ok(Handled::Applied),
    }
}

fn service(store: &SqliteInbox, broker: &MinimalBroker) -> anyhow::Result<Service<SqliteInbox>> {
    let retry = RetryPolicy::new([Duration::from_millis(300); 3])?;
    let orders = Subscription::topic("shipping", "orders")?.with_retry(retry);
    Ok(Service::with_broker(store.clone(), Arc::new(broker.clone())).consumer(orders, raw_fn(ship)).relay())
}

/// Sends three orders through the outbox, and publishes one of them a second time.
async fn place_orders(store: &SqliteInbox, broker: &MinimalBroker) -> anyhow::Result<()> {
    let order = |id: &'static str| Message::new("{}").with_id(id).with_key(id);
    let mut tx = store.begin().await?;
    for id in ["repeated", "delayed", "invalid"] {
        store.outbox().append(&mut tx, &Event::new(Destination::new("orders"), order(id))?).await?;
    }
    tx.commit().await?;
    broker.publish(Outgoing::new(Destination::new("orders"), order("repeated"))).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_env_filter("info").init();
    let folder = tempfile::tempdir()?;
    let store = SqliteInbox::open(folder.path().join("shipping.db"), Default::default()).await?;
    let broker = MinimalBroker::default();
    let service = service(&store, &broker)?;
    let handle = service.handle();
    let running = tokio::spawn(service.run());
    if handle.started().await {
        place_orders(&store, &broker).await?;
    }
    Ok(running.await??)
}

#[cfg(test)]
mod tests;
