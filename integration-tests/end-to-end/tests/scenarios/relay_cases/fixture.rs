//! A private outbox and queue on the shared servers.

use std::time::Duration;

use aftercommit_core::{Destination, Message};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::queue::Queue;
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_outbox::{Event, OutboxStore, Relay, Running};
use aftercommit_rabbitmq::Config;
use tokio::time::timeout;

pub(crate) async fn database(name: &str) -> Database {
    Database::create(&test_servers::services::postgres::url().unwrap(), name).await
}

/// A relay with short delays, and timeouts long enough for a busy machine.
pub(crate) fn test_relay<S: OutboxStore>(outbox: S) -> Relay<S> {
    Relay::new(outbox)
        .poll_every(Duration::from_millis(20))
        .delays(Duration::from_millis(50), Duration::from_millis(200))
        .publish_within(TIMEOUT)
        .lease(2 * TIMEOUT)
}

/// RabbitMQ settings with equally long timeouts.
pub(crate) fn config(url: &str) -> Config {
    let config = Config::new(url).and_then(|config| config.with_connect_timeout(TIMEOUT));
    config.and_then(|config| config.with_publish_deadline(TIMEOUT)).unwrap()
}

pub(crate) fn event(to: &Destination, id: &str) -> Event {
    Event::new(to.clone(), Message::new("{}").with_id(id.to_owned())).unwrap()
}

pub(crate) fn events(to: &Destination, count: usize) -> Vec<Event> {
    (0..count).map(|number| event(to, &format!("evt-{number:04}"))).collect()
}

/// Receives messages until their ids satisfy `enough`, and returns the ids in order.
pub(crate) async fn received(queue: &Queue, enough: impl Fn(&[String]) -> bool) -> Vec<String> {
    let mut source = queue.broker.source(&queue.subscription).await.unwrap();
    let (mut held, mut ids) = (Vec::new(), Vec::new());
    while !enough(&ids) {
        let batch = timeout(TIMEOUT, source.recv(1000)).await;
        for delivery in batch.unwrap_or_else(|_| panic!("no more messages after {ids:?}")).unwrap() {
            let id = delivery.message.id.as_deref().unwrap_or_default();
            ids.push(String::from_utf8_lossy(id).into_owned());
            held.push(delivery);
        }
    }
    ids
}

/// Shuts down the relays and drops the schema.
pub(crate) async fn tear_down(relays: impl IntoIterator<Item = Running>, db: &Database) {
    for relay in relays {
        relay.until(async {}).await.unwrap();
    }
    db.drop_schema().await;
}
