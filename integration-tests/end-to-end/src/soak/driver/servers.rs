//! A broker and a database that are set up for random faults, with the declared subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Subscription};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetter, DeadLetterFilter, DeadLetters};
use test_servers::services::{kafka, pulsar};
use tokio::time::timeout;

use super::broker::{Node, PARTITIONS, PrivateBroker, Product};
use super::postgres::Postgres;
use crate::products::{connect, connect_with};
use crate::until::{TIMEOUT, until};

/// The publish deadline. It is short because the broker is often down, and publishes that time out are retried.
pub(crate) const PUBLISH_WITHIN: Duration = Duration::from_secs(10);
const OPERATOR_DEADLINE: Duration = Duration::from_secs(5);

pub(crate) struct Servers {
    /// It bypasses the proxies.
    pub(crate) client: Arc<dyn Broker>,
    pub(crate) subscriptions: Vec<Subscription>,
    /// It is a process, so it is started once.
    kafka_operator: Option<Arc<kafka::Operator>>,
    pub(crate) broker: PrivateBroker,
    pub(crate) postgres: Postgres,
}

impl Servers {
    pub(crate) async fn start(product: Product, subscriptions: Vec<Subscription>) -> Self {
        let settings = match product {
            Product::RabbitMq | Product::PgQueue => "",
            // Allows short sessions and disables the initial rebalance delay.
            Product::Kafka => "group.min.session.timeout.ms=500\ngroup.initial.rebalance.delay.ms=0\n",
            // The broker disconnects a member after one to two seconds of silence, which is shorter than a freeze. The bookie
            // accepts messages as large as the broker does.
            Product::Pulsar => "keepAliveIntervalSeconds=1\nnettyMaxFrameSizeBytes=5253120\n",
            // RocketMQ's default, because recovery after a kill starts from this checkpoint.
            Product::RocketMq => "timerFlushIntervalMs=1000",
        };
        let (broker, postgres) = tokio::join!(PrivateBroker::start(product, settings), Postgres::start());
        let (client, kafka_operator) = match &broker.node {
            Node::Kafka(node) => {
                let operator =
                    node.call(|node| kafka::Operator::at(&node.bootstrap(), OPERATOR_DEADLINE)).await;
                // The dead letters are read on a busy machine.
                let url = format!("{}&session_timeout={}", broker.url, TIMEOUT.as_millis());
                (connect(&url).await, Some(Arc::new(operator)))
            }
            Node::RocketMq(_) => (connect_with(&broker.url, PUBLISH_WITHIN).await, None),
            Node::RabbitMq(_) | Node::Pulsar(_) | Node::PgQueue(_) => (connect(&broker.url).await, None),
        };
        let client = client.expect("a running broker");
        for subscription in &subscriptions {
            client.declare(subscription).await.expect("a new source");
        }
        Self { client, subscriptions, kafka_operator, broker, postgres }
    }

    /// Checks that nothing is left to consume.
    pub(crate) async fn is_drained(&self) -> Result<(), String> {
        for subscription in &self.subscriptions {
            let (source, consumer) = (subscription.source.clone(), subscription.consumer.to_string());
            let left = match &self.broker.node {
                Node::PgQueue(_) => unreachable!("only the operations soak runs on PostgreSQL's queue"),
                Node::RabbitMq(node) => node.check_empty(&source).await.err(),
                Node::Kafka(_) => {
                    let lag = self.kafka(move |it| it.lag(&format!("{source}.{consumer}"), &source)).await?;
                    (lag.len() != PARTITIONS || lag.values().any(|lag| lag.offsets() != 0))
                        .then(|| format!("{lag:?}"))
                }
                Node::Pulsar(_) => {
                    let left = self.pulsar(move |it| it.backlog(&source, &consumer)).await?;
                    (left.entries != 0 || left.unacked != 0).then(|| format!("{left:?}"))
                }
                Node::RocketMq(node) => {
                    let group = format!("{source}--{consumer}");
                    let left = node.call(move |node| node.operator().depth(&source, &group)).await;
                    (left.ready != 0 || left.unsettled != 0).then(|| format!("{left:?}"))
                }
            };
            if let Some(left) = left {
                return Err(format!("{}: {left}", subscription.source));
            }
        }
        Ok(())
    }

    pub(crate) async fn count_dead_letters(&self, subscription: &Subscription) -> Result<usize, String> {
        let (dead, consumer) = (self.client.dead_letter(subscription), subscription.consumer.to_string());
        let count = match &self.broker.node {
            Node::RabbitMq(node) => {
                usize::try_from(node.depth(&dead.routing_key).await.ok_or("no dead-letter queue")?)
            }
            Node::Kafka(_) => {
                let ends = self.kafka(move |it| it.ends(&dead.name)).await?;
                ends.values().map(|ends| ends.end - ends.first).sum::<i64>().try_into()
            }
            Node::Pulsar(_) => {
                self.pulsar(move |it| it.backlog(&dead.name, &consumer)).await?.entries.try_into()
            }
            Node::PgQueue(_) => unreachable!("only the operations soak runs on PostgreSQL's queue"),
            Node::RocketMq(_) => panic!("RocketMQ's dead letters are read without a count"),
        };
        Ok(count.expect("a small count"))
    }

    /// The distinct ids of the dead letters. On RocketMQ this discards them.
    pub(crate) async fn dead_letters(&self, subscription: &Subscription) -> BTreeSet<String> {
        if matches!(self.broker.node, Node::RocketMq(_)) {
            let dead_letters = DeadLetters::new(Arc::clone(&self.client), subscription.clone());
            let mut ids = BTreeSet::new();
            let record = |dead_letter: &DeadLetter, _, _: &_| {
                ids.extend(dead_letter.message_id.as_ref().map(ToString::to_string));
            };
            dead_letters.run(&DeadLetterFilter::new(), &Bulk::discard(), record).await.expect("a discard");
            return ids;
        }
        let depth =
            until("the number of dead letters", TIMEOUT, || self.count_dead_letters(subscription)).await;
        let subscription = subscription.clone().with_prefetch(u16::MAX).expect("non-zero");
        let mut source = self.client.dead_letters(&subscription).await.expect("the dead letters");
        // They are not settled, so they stay in the queue.
        let mut seen = Vec::new();
        while seen.len() < depth {
            let batch = timeout(Duration::from_secs(60), source.recv(usize::MAX)).await;
            seen.extend(batch.expect("all dead letters arrive").expect("a batch"));
        }
        let id = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("UTF-8 ids");
        seen.iter().map(|dead_letter| id(dead_letter.message.id.as_deref().unwrap_or_default())).collect()
    }

    /// Kafka's committed offsets for the first subscription; `None` while the broker is unavailable.
    pub(crate) async fn committed(&self) -> Option<BTreeMap<i32, i64>> {
        let Subscription { source, consumer, .. } = self.subscriptions[0].clone();
        self.kafka(move |it| it.committed(&format!("{source}.{consumer}"), &source)).await.ok()
    }

    /// Unloads the first topic on Pulsar.
    pub(crate) async fn unload(&self) {
        let topic = self.subscriptions[0].source.clone();
        // This fails harmlessly while the broker is down.
        let _ = self.pulsar(move |it| it.unload(&topic)).await;
    }

    /// Adds a partition to the first topic on Pulsar.
    pub(crate) async fn add_partition(&self) {
        let (topic, before) = (self.subscriptions[0].source.clone(), PARTITIONS as u32);
        // An earlier attempt may have succeeded without a response.
        let add = move |operator: &pulsar::Operator| match operator.partitions(&topic)? {
            count if count > u64::from(before) => Ok(()),
            _ => operator.add_partitions(&topic, before + 1),
        };
        until("one more partition", TIMEOUT, || self.pulsar(add.clone())).await;
    }

    async fn kafka<T: Send + 'static>(
        &self,
        call: impl FnOnce(&kafka::Operator) -> test_servers::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let operator = self.kafka_operator.clone().expect("the broker is Kafka");
        let result = tokio::task::spawn_blocking(move || call(&operator)).await.expect("no panic");
        result.map_err(|error| error.to_string())
    }

    async fn pulsar<T: Send + 'static>(
        &self,
        call: impl FnOnce(&pulsar::Operator) -> test_servers::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let Node::Pulsar(node) = &self.broker.node else { panic!("the broker is not Pulsar") };
        let result = node.call(|node| Ok(call(&node.operator().with_deadline(OPERATOR_DEADLINE)))).await;
        result.map_err(|error| error.to_string())
    }
}
