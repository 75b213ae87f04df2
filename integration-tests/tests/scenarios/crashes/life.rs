//! One simulated run of the consumer process.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::faults::{FaultyBroker, FaultyHandler, FaultyStore, Script};
use aftercommit_conformance::inbox::{Effect, Ledger};
use aftercommit_conformance::poll::Pacer;
use aftercommit_core::{Failure, Message, RetryPolicy};
use aftercommit_inbox::{Consumer, Handled, Handler};
use aftercommit_memory::MemoryBroker;
use aftercommit_sql::SqliteInbox;
use aftercommit_sql::sqlx::sqlite::SqliteConnection;
use async_trait::async_trait;
use tokio::time::{Instant, sleep, timeout};

use super::world::{BAD, CONSUMER, FLAKY, POISON, World, runtime};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The queue is empty and the consumer was shut down.
    Drained,
    /// The consumer exited or stalled with messages unsettled.
    Stopped,
    Crashed,
}

/// Longer than the backoff before a dead letter is republished.
const IDLE: Duration = Duration::from_millis(700);

/// Runs a consumer on its own runtime and connections until the queue is empty or it crashes.
pub(crate) fn exec(world: &World, script: &Script, batch: usize) -> End {
    let connection = world.server.connect();
    let process = runtime();
    let end = process.block_on(async {
        let life = timeout(Duration::from_secs(60), consume(world, &connection, script, batch));
        tokio::select! {
            _ = script.crashed() => End::Crashed,
            end = life => end.expect("the run ends within a minute"),
        }
    });
    // Simulates process exit: sockets close and tasks stop.
    connection.abandon();
    process.shutdown_background();
    end
}

async fn consume(world: &World, connection: &MemoryBroker, script: &Script, batch: usize) -> End {
    let store = FaultyStore::new(world.ledger.store().await.unwrap(), script.clone());
    let handler = TestHandler { ledger: Arc::clone(&world.ledger), seen: Mutex::default() };
    let broker = Arc::new(FaultyBroker::new(Arc::new(connection.clone()), script.clone()));
    let clock = world.server.clock();
    tokio::spawn(async move {
        loop {
            clock.advance(Duration::from_millis(100));
            sleep(Duration::from_millis(1)).await;
        }
    });
    // The database's clock is real.
    let delay = Duration::from_millis(if world.subscription.has_failures_at_broker() { 1000 } else { 10 });
    let retry = RetryPolicy::new([delay; 3]).unwrap();
    let running = Consumer::new(store, FaultyHandler::new(handler, script.clone()))
        .max_batch(batch)
        .lease_duration(Duration::from_millis(300))
        .shutdown_timeout(Duration::from_secs(5))
        .start(broker, world.subscription.clone().with_retry(retry))
        .await
        .unwrap();
    // Injected faults may make the run fail, which is not under test.
    let _ = running.until(done(world, script)).await;
    if world.is_drained().await { End::Drained } else { End::Stopped }
}

/// Waits until the queue is empty or the consumer stalls. Inactivity before the fault only means a slow machine.
async fn done(world: &World, script: &Script) {
    let (mut points, mut since) = (0, Instant::now());
    let mut pacer = Pacer::start();
    while !world.is_drained().await && (since.elapsed() < IDLE || !script.has_struck()) {
        let now = script.trace().len();
        if now != points {
            (points, since) = (now, Instant::now());
        }
        pacer.pause().await;
    }
}

struct TestHandler {
    ledger: Arc<dyn Ledger<SqliteInbox>>,
    seen: Mutex<HashSet<String>>,
}

#[async_trait]
impl Handler<FaultyStore<SqliteInbox>> for TestHandler {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        match message.body.as_deref() {
            Some(body) if body == POISON.as_bytes() => Err(Failure::poison("it does not decode")),
            _ => Ok(()),
        }
    }

    async fn handle(&self, db: &mut SqliteConnection, message: &Message) -> Result<Handled, Failure> {
        let id = message.id.as_deref().unwrap_or_default().to_vec();
        let name = String::from_utf8_lossy(&id).into_owned();
        let effect = Effect { consumer: CONSUMER.into(), id, note: String::new() };
        self.ledger.record(db, &effect).await?;
        let first = self.seen.lock().unwrap().insert(name.clone());
        match name.as_str() {
            BAD => Err(Failure::transient("it always fails")),
            FLAKY if first => Err(Failure::transient("it fails first")),
            _ => Ok(Handled::Applied),
        }
    }
}
