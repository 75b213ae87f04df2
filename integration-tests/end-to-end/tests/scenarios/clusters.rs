//! 10,000 messages through a three-node cluster that loses its leader, a disk and its majority.

mod kafka;
mod progress;
mod rabbitmq;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Destination, Failure, Message, Outgoing, Publisher, RetryPolicy, Subscription};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::products;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler};
use aftercommit_end_to_end::until::{TIMEOUT, until, until_true};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetter, DeadLetterFilter, DeadLetters};
use aftercommit_inbox::{Consumer, Handled, Handler, handler_fn};
use aftercommit_sql::PgInbox;
use futures_util::{StreamExt, stream};
use sqlx::PgConnection;
use tokio::task::block_in_place;

use progress::Progress;

const SOURCE: &str = "orders";
/// Long enough for messages to wait in the tier during each fault.
const RETRY_DELAY: Duration = Duration::from_secs(15);
const NOT_READY_WITHIN: Duration = Duration::from_secs(30);

/// A cluster whose source has three replicas. All methods block.
trait Cluster {
    fn url(&self) -> String;
    /// Where messages for the source are published.
    fn destination(&self) -> Destination;
    /// Called before the subscription is declared.
    fn create_source(&self) {}
    /// The node that leads the source, or a partition of it.
    fn leader(&self) -> usize;
    fn kill(&self, node: usize);
    fn restart(&self, node: usize);
    fn replace_disk(&self, node: usize);
    /// Whether the source, the retry tier and the dead letters have three working replicas each.
    fn is_replicated(&self) -> Result<(), String>;
}

#[tokio::test(flavor = "multi_thread")]
async fn rabbitmq_loses_nothing() {
    loses_nothing(&block_in_place(test_servers::services::rabbitmq::Cluster::start).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_loses_nothing() {
    loses_nothing(&block_in_place(test_servers::services::kafka::Cluster::start).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rabbitmq_fails_over_to_the_next_host() {
    let cluster = block_in_place(test_servers::services::rabbitmq::Cluster::start).unwrap();
    let address = |node: &test_servers::services::rabbitmq::Node| format!("127.0.0.1:{}", node.amqp_port());
    let hosts = cluster.nodes().each_ref().map(address);
    let broker = products::connect(&cluster.url().replace(&hosts[0], &hosts.join(","))).await.unwrap();
    let database = Database::create(&test_servers::services::postgres::url().unwrap(), "failover").await;
    let subscription = Subscription::new("billing", SOURCE)
        .unwrap()
        .failures_at_broker()
        .with_retry(RetryPolicy::new([RETRY_DELAY; 3]).unwrap());
    broker.declare(&subscription).await.unwrap();
    let replicated =
        || until("three replicas", TIMEOUT, || async { block_in_place(|| cluster.is_replicated()) });
    replicated().await;
    let handler = TestHandler::new(|_| Step::Apply);
    let running = handler.consumer(&database).start(Arc::clone(&broker), subscription).await.unwrap();
    let (publisher, progress, to) =
        (broker.publisher().await.unwrap(), Progress::default(), cluster.destination());

    // Each time, consumer and publisher are connected to the node that is killed.
    for node in 0..2 {
        let (start, end) = (node * 1000, node * 1000 + 1000);
        publish(&*publisher, &to, start..start + 500, &progress).await;
        block_in_place(|| cluster.kill(node));
        publish(&*publisher, &to, start + 500..end, &progress).await;
        database
            .expect_one_effect_each(&(0..end).map(|number| number.to_string()).collect::<Vec<_>>(), TIMEOUT)
            .await;
        block_in_place(|| cluster.restart(node));
        replicated().await;
    }
    running.until(async {}).await.unwrap();
    database.drop_schema().await;
}

async fn loses_nothing(cluster: &impl Cluster) {
    let database = Database::create(&test_servers::services::postgres::url().unwrap(), "cluster").await;
    let retry = RetryPolicy::new([RETRY_DELAY; 3]).unwrap();
    let subscription = Subscription::new("billing", SOURCE).unwrap().failures_at_broker().with_retry(retry);
    block_in_place(|| cluster.create_source());
    let broker = products::connect(&cluster.url()).await.unwrap();
    broker.declare(&subscription).await.unwrap();
    let replicated =
        || until("three replicas", TIMEOUT, || async { block_in_place(|| cluster.is_replicated()) });
    replicated().await;

    let failed = Arc::new(Mutex::new(BTreeSet::new()));
    let (progress, is_fixed) = (Arc::new(Progress::default()), Arc::new(AtomicBool::new(false)));
    let handler = handler(Arc::clone(&failed), Arc::clone(&progress), Arc::clone(&is_fixed));
    let consumer = bare(Consumer::new(database.inbox(), handler));
    let running = consumer.start(Arc::clone(&broker), subscription.clone()).await.unwrap();
    let health = running.health();
    let watching = tokio::spawn({
        let (progress, health) = (Arc::clone(&progress), running.health());
        async move { progress.watch(health).await }
    });
    let ready = || {
        until("ready", TIMEOUT, || async {
            if health.is_ready() { Ok(()) } else { Err(format!("{:?}", health.not_ready())) }
        })
    };
    let publisher = broker.publisher().await.unwrap();
    // Returns once some of the messages are in the retry tier.
    let load = async |numbers: Range<usize>| {
        publish(&*publisher, &cluster.destination(), numbers.clone(), &progress).await;
        until_true("retries", TIMEOUT, || failed.lock().unwrap().range(numbers.clone()).count() >= 20).await;
    };

    eprintln!("killing the leader");
    let leader = block_in_place(|| cluster.leader());
    load(0..2_500).await;
    block_in_place(|| {
        cluster.kill(leader);
        cluster.restart(leader);
    });
    ready().await;
    replicated().await;

    eprintln!("replacing the leader's disk");
    let leader = block_in_place(|| cluster.leader());
    load(2_500..5_000).await;
    block_in_place(|| cluster.replace_disk(leader));
    ready().await;
    replicated().await;

    // Node 0 stays up, so that the consumer can always connect.
    eprintln!("losing the majority");
    load(5_000..7_500).await;
    block_in_place(|| [1, 2].map(|node| cluster.kill(node)));
    until_true("not ready without a majority", NOT_READY_WITHIN, || !health.is_ready()).await;
    eprintln!("{:?}", health.not_ready());
    assert!(health.is_alive());
    block_in_place(|| [1, 2].map(|node| cluster.restart(node)));
    ready().await;

    load(7_500..10_000).await;
    let (poison, healthy): (Vec<_>, Vec<_>) = (0..10_000).partition(|number| is_poison(*number));
    let ids = |numbers: Vec<usize>| numbers.iter().map(usize::to_string).collect::<Vec<_>>();
    // RabbitMQ moves a message out of a tier again three minutes after a failed attempt.
    database.expect_one_effect_each(&ids(healthy), 2 * TIMEOUT).await;
    ready().await;

    // A dead letter is stored twice if the broker fails between its publish and the acknowledgement of its original.
    is_fixed.store(true, Ordering::Relaxed);
    let dead_letters = DeadLetters::new(broker, subscription);
    let mut dead = Vec::new();
    let record =
        |dead_letter: &DeadLetter, _, _: &_| dead.push(dead_letter.message_id.as_ref().unwrap().to_string());
    dead_letters.run(&DeadLetterFilter::new(), &Bulk::replay().force_overtaken(true), record).await.unwrap();
    eprintln!("{} dead letters for {} messages", dead.len(), poison.len());
    assert_eq!(BTreeSet::from_iter(dead), ids(poison).into_iter().collect());
    database.expect_one_effect_each(&ids((0..10_000).collect()), TIMEOUT).await;

    watching.abort();
    assert!(watching.await.unwrap_err().is_cancelled(), "the health check failed");
    running.until(async {}).await.unwrap();
    database.drop_schema().await;
}

const fn is_poison(number: usize) -> bool {
    number % 100 == 7
}

/// Every twentieth message fails once and is added to `failed`. Poison messages fail until `is_fixed`.
fn handler(
    failed: Arc<Mutex<BTreeSet<usize>>>,
    progress: Arc<Progress>,
    is_fixed: Arc<AtomicBool>,
) -> impl Handler<PgInbox> {
    handler_fn(move |db: &mut PgConnection, message: &Message| {
        let id = String::from_utf8(message.id.as_deref().unwrap().to_vec()).unwrap();
        let number: usize = id.parse().unwrap();
        let fails = number.is_multiple_of(20) && failed.lock().unwrap().insert(number);
        let is_invalid = is_poison(number) && !is_fixed.load(Ordering::Relaxed);
        progress.delivered.lock().unwrap().insert(number);
        Box::pin(async move {
            if is_invalid {
                return Err(Failure::poison("invalid"));
            }
            if fails {
                return Err(Failure::transient("busy"));
            }
            effect(db, &id, "").await?;
            Ok(Handled::Applied)
        })
    })
}

/// Publishes each message to the source until the broker confirms it.
async fn publish(publisher: &dyn Publisher, to: &Destination, numbers: Range<usize>, progress: &Progress) {
    let one = async |number: usize| {
        let message = Message::new("{}").with_id(number.to_string()).with_key(number.to_string());
        let outgoing = Outgoing::new(to.clone(), message);
        until("a confirm", TIMEOUT, || async {
            publisher.publish(outgoing.clone()).await.map_err(|e| e.to_string())
        })
        .await;
        progress.confirmed.lock().unwrap().insert(number);
    };
    stream::iter(numbers).for_each_concurrent(100, one).await;
}
