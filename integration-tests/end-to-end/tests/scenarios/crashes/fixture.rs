//! The crash harness on the in-memory broker and SQLite, with a single-threaded runtime for each run.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::faults::{FaultyBroker, Script};
use aftercommit_conformance::driver::inbox::InboxFixture as _;
use aftercommit_core::{
    BoxError, Broker as _, Destination, FailureStorage, Message, Outgoing, RetryPolicy, Subscription,
};
use aftercommit_end_to_end::crash_harness::{CONSUMER, Harness, Queues, RunEnd, SENT};
use aftercommit_end_to_end::inbox_fixtures::SqliteInboxFixture;
use aftercommit_end_to_end::test_consumer::id;
use aftercommit_memory::MemoryBroker;
use aftercommit_sql::SqliteInbox;
use async_trait::async_trait;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

const QUEUE: &str = "orders";
/// Longer than the backoff before a dead letter is republished.
const IDLE: Duration = Duration::from_millis(700);

pub(crate) struct Fixture(Harness<SqliteInbox, MemoryQueues>);

impl Fixture {
    /// A broker with all messages in its queue, and an empty database.
    pub(crate) fn new(failures: FailureStorage) -> Self {
        let server = MemoryBroker::new();
        let subscription = Subscription::new(CONSUMER, QUEUE).unwrap().unordered().with_failures(failures);
        let database = runtime().block_on(async {
            server.declare(&subscription).await.unwrap();
            let publisher = server.publisher().await.unwrap();
            let to = Destination::new("").with_routing_key(QUEUE);
            for id in SENT {
                publisher.publish(Outgoing::new(to.clone(), Message::new(id).with_id(id))).await.unwrap();
            }
            SqliteInboxFixture.open("crash").await.unwrap()
        });
        Self(Harness { queues: MemoryQueues(server), database, subscription, is_ordered: false })
    }

    /// Runs a consumer on its own runtime and connections until the queue is empty or it crashes.
    pub(crate) fn run(&self, script: &Script, batch: usize) -> RunEnd {
        let (connection, process) = (self.0.queues.0.connect(), runtime());
        let end = process.block_on(async {
            let consuming = timeout(Duration::from_secs(60), self.consume(&connection, script, batch));
            tokio::select! {
                _ = script.crashed() => RunEnd::Crashed,
                end = consuming => end.expect("the run ends within a minute"),
            }
        });
        // Simulates process exit: sockets close and tasks stop.
        connection.abandon();
        process.shutdown_background();
        end
    }

    async fn consume(&self, connection: &MemoryBroker, script: &Script, batch: usize) -> RunEnd {
        let Self(harness) = self;
        let consumer = harness.consumer(script, batch, false).await.unwrap();
        let broker = Arc::new(FaultyBroker::new(Arc::new(connection.clone()), script.clone()));
        let clock = harness.queues.0.clock();
        tokio::spawn(async move {
            loop {
                clock.advance(Duration::from_millis(100));
                sleep(Duration::from_millis(1)).await;
            }
        });
        // The database's clock is real.
        let delay =
            Duration::from_millis(if harness.subscription.has_failures_at_broker() { 1000 } else { 10 });
        let subscription = harness.subscription.clone().with_retry(RetryPolicy::new([delay; 3]).unwrap());
        let running =
            consumer.lease_duration(Duration::from_millis(300)).start(broker, subscription).await.unwrap();
        let finished = async {
            harness.wait(script, IDLE, &|| false).await.unwrap();
        };
        // Injected faults may make the run fail, which is not under test.
        let _ = running.until(finished).await;
        if harness.is_drained().await.unwrap() { RunEnd::Drained } else { RunEnd::Stopped }
    }

    /// Asserts one effect per id, no loss and an empty queue.
    pub(crate) fn check(&self, context: &str) {
        runtime().block_on(self.0.check()).unwrap_or_else(|error| panic!("{error}: {context}"));
    }
}

struct MemoryQueues(MemoryBroker);

#[async_trait]
impl Queues for MemoryQueues {
    async fn depth(&self, _: &Subscription) -> Result<u64, BoxError> {
        Ok(self.0.depth(QUEUE).unwrap().total().try_into()?)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Vec<String>, BoxError> {
        let connection = self.0.connect();
        let mut source = connection.dead_letters(subscription).await?;
        let queue = connection.dead_letter(subscription).routing_key;
        let mut ids = Vec::new();
        while ids.len() < self.0.depth(&queue).unwrap().total() {
            ids.extend(source.recv(10).await?.into_iter().map(|delivery| id(&delivery.message)));
        }
        connection.abandon();
        Ok(ids)
    }
}

/// Single-threaded, so that runs vary little and dropping the runtime stops all tasks at once.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
