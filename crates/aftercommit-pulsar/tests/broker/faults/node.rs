//! Nodes that stop, freeze, or create topics automatically.

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_core::{Destination, Message, Outgoing, PublishError, Publisher, Subscription};
use aftercommit_pulsar::{Config, connect};
use futures_util::future::{join, join_all};
use test_servers::services::pulsar::{Node, NodeOptions, Start};
use test_support::pulsar::server::{started, with_long_timeouts};
use tokio::task::spawn_blocking;

use crate::shared::{send, send_retry, unique};

const DEADLINE: Duration = Duration::from_secs(3);
const STARTED_WITHIN: Duration = Duration::from_secs(300);

struct PrivateBroker {
    node: Arc<Node>,
    /// Has the short publish deadline.
    publisher: Box<dyn Publisher>,
    topic: String,
    /// How many messages exist at the start. The first publish may need several attempts on a busy machine.
    first: u64,
}

impl PrivateBroker {
    async fn new(extra_config: &'static str) -> Self {
        let start = move || started(NodeOptions { extra_config, ..NodeOptions::default() });
        let node = spawn_blocking(start).await.unwrap().unwrap_or_else(|error| panic!("{error}"));
        let config =
            with_long_timeouts(Config::new(&node.url()).unwrap()).with_publish_deadline(DEADLINE).unwrap();
        let publisher = connect(config).await.unwrap().publisher().await.unwrap();
        let mut new = Self { node: Arc::new(node), publisher, topic: unique("private"), first: 0 };
        let topic = new.topic.clone();
        new.on_node(move |node| {
            node.operator().create_topic(&topic, None)?;
            node.operator().create_subscription(&topic, "keeper", Start::Earliest)
        })
        .await;
        send_retry(&*new.publisher, &new.to(), "first").await;
        new.first = new.count().await;
        new
    }

    fn to(&self) -> Destination {
        Destination::new(&self.topic)
    }

    async fn on_node<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&Node) -> test_servers::Result<T> + Send + 'static,
    ) -> T {
        let node = Arc::clone(&self.node);
        spawn_blocking(move || operation(&node)).await.unwrap().unwrap()
    }

    async fn count(&self) -> u64 {
        let topic = self.topic.clone();
        self.on_node(move |node| node.operator().backlog(&topic, "keeper")).await.entries
    }

    /// How many were confirmed, and how many may have been stored.
    async fn send_many(&self, count: u32) -> (u64, u64) {
        let (mut confirmed, mut unknown) = (0, 0);
        let sending = (0..count).map(|_| send(&*self.publisher, self.to(), Message::new(vec![7; 1000])));
        for result in join_all(sending).await {
            match result {
                Ok(_) => confirmed += 1,
                Err(PublishError::Unknown { .. }) => unknown += 1,
                Err(error) => panic!("{error:?}"),
            }
        }
        (confirmed, unknown)
    }

    async fn shut_down(self) {
        let Self { node, publisher, .. } = self;
        drop(publisher);
        drop(spawn_blocking(move || drop(node)).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirmed_messages_survive_a_kill_and_the_rest_are_unknown() {
    let private = PrivateBroker::new("").await;
    let (mut confirmed, mut unknown) = (private.first, 0);
    // Continue until a publish fails, however late the kill happens.
    let sending = async {
        while unknown == 0 {
            let (more_confirmed, more_unknown) = private.send_many(3000).await;
            confirmed += more_confirmed;
            unknown += more_unknown;
        }
    };
    join(sending, private.on_node(Node::kill)).await;
    private.on_node(Node::start_again).await;
    let count = private.count().await;
    assert!(
        (confirmed..=confirmed + unknown).contains(&count),
        "{confirmed} confirmed, {unknown} unknown, {count} stored"
    );
    send_retry(&*private.publisher, &private.to(), "after").await;
    private.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_node_yields_unknown_outcomes_and_no_duplicates() {
    let private = PrivateBroker::new("").await;
    private.on_node(Node::freeze).await;
    let since = Instant::now();
    let (confirmed, unknown) = private.send_many(50).await;
    assert_eq!((confirmed, unknown), (0, 50));
    // After this, the client library would ping the connection and close it.
    assert!(since.elapsed() < Duration::from_secs(30), "took {:?}", since.elapsed());
    private.on_node(Node::thaw).await;
    let after = send_retry(&*private.publisher, &private.to(), "after").await;
    let (count, limit) = (private.count().await, private.first + 50 + after);
    assert!((private.first + 1..=limit).contains(&count), "{count} stored, expected at most {limit}");
    private.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publish_waits_for_an_unavailable_node_until_the_deadline() {
    let private = PrivateBroker::new("").await;
    let config = with_long_timeouts(Config::new(&private.node.url()).unwrap());
    let config = config.with_publish_deadline(STARTED_WITHIN).unwrap();
    let long_deadline = connect(config).await.unwrap().publisher().await.unwrap();
    send(&*long_deadline, private.to(), Message::new("second")).await.unwrap();
    private.on_node(Node::stop).await;
    // The first message may or may not have been written to the connection.
    let first = send(&*private.publisher, private.to(), Message::new("open")).await;
    assert!(matches!(first, Err(PublishError::Unknown { .. })), "{first:?}");
    let unavailable = send(&*private.publisher, private.to(), Message::new("unavailable")).await;
    let Err(PublishError::Unknown { reason, .. }) = &unavailable else { panic!("{unavailable:?}") };
    assert!(reason.contains("by the deadline (") && reason.contains("refused"), "{reason}");
    let waiting = async {
        let publish = || long_deadline.publish(Outgoing::new(private.to(), Message::new("waited for")));
        match publish().await {
            Err(PublishError::Unknown { .. }) => publish().await,
            result => result,
        }
    };
    let (sent, ()) = join(waiting, private.on_node(Node::start_again)).await;
    sent.unwrap();
    let after = send_retry(&*private.publisher, &private.to(), "after").await;
    let others = private.count().await - private.first - 2;
    assert!((1..=after).contains(&others), "{others} others: a failed publish was sent later");
    private.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_are_never_auto_created() {
    let private = PrivateBroker::new("allowAutoTopicCreation=true\n").await;
    let broker = connect(with_long_timeouts(Config::new(&private.node.url()).unwrap())).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    let subscription = Subscription::new("tester", unique("auto")).unwrap().failures_at_broker();
    for _ in 0..2 {
        let result = send(&*publisher, Destination::new(&subscription.source), Message::new("x")).await;
        assert!(matches!(result, Err(PublishError::Refused { later: true, .. })), "{result:?}");
        assert_eq!(broker.check(&subscription).await.unwrap().len(), 3, "expected one finding per topic");
        assert!(broker.source(&subscription).await.is_err());
    }
    // A topic that is deleted while a producer is open is not recreated either.
    let topic = private.topic.clone();
    private.on_node(move |node| node.operator().delete_topic(&topic)).await;
    for _ in 0..3 {
        let result = send(&*private.publisher, private.to(), Message::new("x")).await;
        assert!(result.as_ref().is_err_and(PublishError::is_retryable), "{result:?}");
    }
    let topics = private.on_node(|node| node.operator().topics("public/default")).await;
    assert!(topics.iter().all(|topic| !topic.ends_with(&private.topic)), "{topics:?}");
    private.shut_down().await;
}
