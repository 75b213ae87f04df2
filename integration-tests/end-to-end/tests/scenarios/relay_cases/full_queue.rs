use std::collections::BTreeSet;

use aftercommit_core::Destination;
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::until::{TIMEOUT, until};
use lapin::options::{BasicGetOptions, QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Channel, Connection, ConnectionProperties};
use tokio::time::timeout;

use super::fixture::{config, database, events, tear_down, test_relay};

const EVENTS: usize = 1000;
const CAPACITY: usize = 10;

/// Relays 1,000 events to a queue limited to ten messages that is drained ten at a time. Only events that reached the
/// queue may be marked as published.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_events_are_not_marked_published() {
    let db = database("full").await;
    let url = test_servers::services::rabbitmq::url().unwrap();
    let mut queue = FullQueue::new(&url, db.schema()).await;
    db.append(&events(&Destination::new("").with_routing_key(db.schema()), EVENTS)).await;
    let broker = aftercommit_rabbitmq::connect(config(&url)).await.unwrap();
    let relay = test_relay(db.inbox().outbox()).lanes(1).batch(EVENTS).attempts(u32::MAX);
    let relay = relay.start(broker).await.unwrap();
    for round in 1..=5 {
        until("the queue is full and its events are marked published", TIMEOUT, || async {
            let (published, arrived) = queue.counts(&db).await;
            if published == arrived && arrived >= round * CAPACITY {
                Ok(())
            } else {
                Err(format!("{published} of {arrived}"))
            }
        })
        .await;
        queue.take(CAPACITY).await;
    }
    let taking = async {
        while queue.taken.len() < EVENTS {
            queue.take(EVENTS).await;
            queue.counts(&db).await;
        }
    };
    timeout(TIMEOUT, taking).await.expect("all events arrive");
    db.wait_for_events(EVENTS, "status = 'published'").await;
    assert_eq!(queue.counts(&db).await, (EVENTS, EVENTS), "some were published twice");
    assert_eq!(queue.taken.iter().collect::<BTreeSet<_>>().len(), EVENTS);
    tear_down([relay], &db).await;
    queue.channel.queue_delete(queue.name.as_str().into(), QueueDeleteOptions::default()).await.unwrap();
}

struct FullQueue {
    name: String,
    channel: Channel,
    _connection: Connection,
    taken: Vec<String>,
}

impl FullQueue {
    async fn new(url: &str, name: &str) -> Self {
        let connection = Connection::connect(url, ConnectionProperties::default()).await.unwrap();
        let channel = connection.create_channel().await.unwrap();
        let mut arguments = FieldTable::default();
        arguments.insert("x-max-length".into(), AMQPValue::LongInt(i32::try_from(CAPACITY).unwrap()));
        arguments.insert("x-overflow".into(), AMQPValue::LongString("reject-publish".into()));
        // A classic queue reports its exact depth.
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("classic".into()));
        let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        channel.queue_declare(name.into(), options, arguments).await.unwrap();
        Self { name: name.to_owned(), channel, _connection: connection, taken: Vec::new() }
    }

    /// The numbers of events marked as published and of messages that reached the queue.
    async fn counts(&self, db: &Database) -> (usize, usize) {
        let published = db.number("SELECT count(*) FROM outbox_events WHERE status = 'published'").await;
        let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        let queue = self.channel.queue_declare(self.name.as_str().into(), passive, FieldTable::default());
        let arrived = self.taken.len() + usize::try_from(queue.await.unwrap().message_count()).unwrap();
        let published = usize::try_from(published).unwrap();
        assert!(published <= arrived, "{published} marked published, but {arrived} reached the queue");
        (published, arrived)
    }

    async fn take(&mut self, max: usize) {
        let at_once = BasicGetOptions { no_ack: true };
        for _ in 0..max {
            let found = self.channel.basic_get(self.name.as_str().into(), at_once).await.unwrap();
            let Some(message) = found else { break };
            let id = message.properties.message_id().as_ref().expect("an id").to_string();
            self.taken.push(id);
        }
    }
}
