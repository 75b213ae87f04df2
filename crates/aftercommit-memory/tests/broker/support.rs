//! A broker on tokio's clock with one subscription, and helpers that identify messages by their ids.

use std::time::Duration;

use aftercommit_core::{Broker, Delivery, Destination, Message, Outgoing, Source, Subscription};
use aftercommit_memory::driver::Distribution;
use aftercommit_memory::{MemoryBroker, Settings, Time};
pub(crate) use test_support::broker::ack;
use tokio::time::timeout;

pub(crate) const MODES: [Distribution; 3] =
    [Distribution::Competing, Distribution::SingleActive, Distribution::Partitioned(2)];

pub(crate) fn subscription() -> Subscription {
    Subscription::new("billing", "orders").unwrap().failures_at_broker()
}

pub(crate) async fn broker(distribution: Distribution) -> MemoryBroker {
    let broker =
        MemoryBroker::with_distribution(Settings { time: Time::Real, ..Settings::default() }, distribution);
    broker.declare(&subscription()).await.unwrap();
    broker
}

/// Opens a source on a new connection.
pub(crate) async fn join(broker: &MemoryBroker) -> (MemoryBroker, Box<dyn Source>) {
    let client = broker.connect();
    let source = client.source(&subscription()).await.unwrap();
    (client, source)
}

/// The id's first letter is the key. Of two partitions, `a` is in the first and `z` in the second.
pub(crate) fn message(id: &str) -> Message {
    Message::new("{}").with_id(id.to_owned()).with_key(id[..1].to_owned())
}

pub(crate) fn order(id: &str) -> Outgoing {
    Outgoing::new(Destination::new("").with_routing_key("orders"), message(id))
}

pub(crate) async fn publish(broker: &MemoryBroker, messages: impl IntoIterator<Item = Outgoing>) {
    let publisher = broker.publisher().await.unwrap();
    for message in messages {
        publisher.publish(message).await.unwrap();
    }
}

/// Asserts which messages the source delivers within a day.
pub(crate) async fn receive<const N: usize>(source: &mut Box<dyn Source>, ids: [&str; N]) -> [Delivery; N] {
    let batch = timeout(Duration::from_hours(24), source.recv(100)).await;
    let deliveries = batch.map(|batch| batch.unwrap().into_vec()).unwrap_or_default();
    assert_eq!(Vec::from_iter(deliveries.iter().map(|delivery| id(&delivery.message))), ids);
    deliveries.try_into().unwrap()
}

pub(crate) fn id(message: &Message) -> &str {
    std::str::from_utf8(message.id.as_deref().unwrap()).unwrap()
}
