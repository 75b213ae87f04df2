//! A test's own queue on RabbitMQ.

use std::ops::RangeInclusive;
use std::sync::Arc;

use aftercommit_core::{Broker, Destination, Message, Subscription};
use lapin::options::QueueDeclareOptions;
use lapin::types::FieldTable;
use lapin::{Connection, ConnectionProperties};

use crate::products::{connect_with, publish};
use crate::until::{TIMEOUT, until};

/// A declared queue and the consumer it belongs to.
#[derive(Clone)]
pub struct Queue {
    /// The broker.
    pub broker: Arc<dyn Broker>,
    /// The consumer's name, and the queue's.
    pub subscription: Subscription,
    url: String,
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").field("subscription", &self.subscription).finish_non_exhaustive()
    }
}

impl Queue {
    /// A queue on the server that all tests share, for a consumer of the same name.
    pub async fn shared(name: &str) -> Self {
        Self::on(&test_servers::services::rabbitmq::url().expect("AFTERCOMMIT_PORT_BASE"), name, name).await
    }

    /// A queue on another server, for a consumer of this name.
    pub async fn on(url: &str, consumer: &str, queue: &str) -> Self {
        // A busy server may confirm late.
        let broker = connect_with(url, TIMEOUT).await;
        let broker = broker.unwrap_or_else(|error| {
            panic!("{error}\nThe tests need RabbitMQ: start it with `cargo xtask services up rabbitmq`")
        });
        let subscription = Subscription::new(consumer, queue).expect("valid names").failures_at_broker();
        broker.declare(&subscription).await.expect("a new queue");
        Self { broker, subscription, url: url.to_owned() }
    }

    /// The consumer's name.
    #[must_use]
    pub fn consumer(&self) -> &str {
        self.subscription.consumer.as_str()
    }

    /// Where messages for this queue go.
    #[must_use]
    pub fn destination(&self) -> Destination {
        Destination::new("").with_routing_key(&self.subscription.source)
    }

    /// Publishes one message per id, with the id as its body, and asserts that all are confirmed.
    pub async fn publish<I: AsRef<str>>(&self, ids: impl IntoIterator<Item = I>) {
        let publisher = self.broker.publisher().await.expect("a publisher");
        let message = |id: I| Message::new(id.as_ref().to_owned()).with_id(id.as_ref().to_owned());
        publish(&*publisher, &self.destination(), ids.into_iter().map(message)).await;
    }

    async fn wait_for_depth(&self, queue: &str, wanted: RangeInclusive<u32>) {
        until(&format!("{wanted:?} messages in {queue}"), TIMEOUT, || async {
            match depth(&self.url, queue).await {
                Ok(found) if wanted.contains(&found) => Ok(()),
                Ok(found) => Err(format!("found {found}")),
                Err(error) => Err(error.to_string()),
            }
        })
        .await;
    }

    /// Waits until no message is ready. Unsettled messages are not counted, so stop the consumers first.
    pub async fn wait_until_empty(&self) {
        self.wait_for_depth(&self.subscription.source, 0..=0).await;
    }

    /// Waits until there are exactly `count` dead letters.
    pub async fn wait_for_dead_letters(&self, count: u32) {
        self.wait_for_depth(&self.broker.dead_letter(&self.subscription).routing_key, count..=count).await;
    }

    /// Waits for one dead letter, or two copies of it: a process may die between publishing it and acknowledging the
    /// original.
    pub async fn wait_for_one_or_two_dead_letters(&self) {
        self.wait_for_depth(&self.broker.dead_letter(&self.subscription).routing_key, 1..=2).await;
    }
}

/// The number of ready messages, read over a separate connection.
async fn depth(url: &str, queue: &str) -> lapin::Result<u32> {
    let connection = Connection::connect(url, ConnectionProperties::default()).await?;
    let channel = connection.create_channel().await?;
    let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    let found = channel.queue_declare(queue.into(), passive, FieldTable::default()).await?.message_count();
    connection.close(200, "".into()).await?;
    Ok(found)
}
