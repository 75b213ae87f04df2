//! One simulated run of the consumer process.

use std::collections::HashSet;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::faults::{FaultyBroker, FaultyHandler, FaultyStore, Script, Seam};
use aftercommit_conformance::inbox::{Books, Effect, Ledger};
use aftercommit_conformance::poll::Pacer;
use aftercommit_core::{BoxError, Broker, Failure, Message};
use aftercommit_inbox::{Consumer, Handled, Handler, InboxStore};
use async_trait::async_trait;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::world::{BAD, CONSUMER, FLAKY, POISON, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The source is empty and the consumer was shut down.
    Drained,
    /// The consumer exited or stalled with messages unsettled.
    Stopped,
    Crashed,
}

/// Longer than a group member waits for its partitions.
const IDLE: Duration = Duration::from_secs(10);

/// Runs a consumer on its own runtime and connections until the source is empty or it crashes.
pub(crate) async fn exec<B: Books>(world: &World<B>, script: &Script, batch: usize) -> Result<End, BoxError> {
    let process = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let broker = process.spawn({
        let stage = Arc::clone(&world.stage);
        async move { stage.connect().await }
    });
    let broker: Arc<dyn Broker> = Arc::new(FaultyBroker::new(broker.await??, script.clone()));
    let store = FaultyStore::new(world.ledger.store().await?, script.clone());
    let until_stored = (batch > 1 && !world.subscription.has_failures_at_broker()).then(|| script.clone());
    let handler = Recorder {
        ledger: Arc::clone(&world.ledger),
        seen: Mutex::default(),
        until_stored,
        store: PhantomData,
    };
    let consumer = Consumer::new(store, FaultyHandler::new(handler, script.clone()))
        .max_batch(batch)
        // The restart waits this long for the stored keys of a crashed run.
        .lease_duration(Duration::from_secs(1))
        .shutdown_timeout(Duration::from_secs(5));
    let subscription = world.subscription.clone();
    let until = tokio_util::sync::CancellationToken::new();
    let stop = until.clone();
    let running =
        process.spawn(async move { consumer.run(broker, subscription, stop.cancelled_owned()).await });
    let life = async {
        let end = done(world, script, &running).await?;
        until.cancel();
        // Injected faults may make the run fail, which is not under test.
        let _ = running.await?;
        Ok(end)
    };
    let end: Result<End, BoxError> = tokio::select! {
        _ = script.crashed() => Ok(End::Crashed),
        end = life => end,
    };
    if matches!(end, Ok(End::Crashed)) {
        world.stage.take_down().await?;
        process.shutdown_background();
        world.stage.lose().await?;
        world.stage.bring_up().await?;
    } else {
        process.shutdown_background();
    }
    end
}

/// Waits until the source is empty or the consumer exits or stalls. Inactivity before the fault only means a slow
/// machine.
async fn done<B: Books>(
    world: &World<B>,
    script: &Script,
    running: &JoinHandle<impl Send>,
) -> Result<End, BoxError> {
    let (mut points, mut since) = (0, Instant::now());
    let mut pacer = Pacer::start();
    while since.elapsed() < IDLE || !script.has_struck() {
        let has_ended = running.is_finished();
        let now = script.trace().len();
        // A message that moved between queues during the count may have been missed in both.
        if world.left().await? == 0 && script.trace().len() == now {
            return Ok(End::Drained);
        }
        if has_ended {
            break;
        }
        if now != points {
            (points, since) = (now, Instant::now());
        }
        pacer.pause().await;
    }
    Ok(End::Stopped)
}

struct Recorder<S: InboxStore> {
    ledger: Arc<dyn Ledger<S>>,
    seen: Mutex<HashSet<String>>,
    /// A message that fails in a batch is rerun at once, so it must keep failing to reach the table.
    until_stored: Option<Script>,
    store: PhantomData<fn(S)>,
}

#[async_trait]
impl<S: InboxStore> Handler<FaultyStore<S>> for Recorder<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        match message.body.as_deref() {
            Some(body) if body == POISON.as_bytes() => Err(Failure::poison("it does not decode")),
            _ => Ok(()),
        }
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let id = message.id.as_deref().unwrap_or_default().to_vec();
        let name = String::from_utf8_lossy(&id).into_owned();
        let effect = Effect { consumer: CONSUMER.into(), id, note: String::new() };
        self.ledger.record(db, &effect).await?;
        let first = self.seen.lock().unwrap().insert(name.clone());
        let is_not_stored =
            |script: &Script| script.trace_of(FLAKY).iter().all(|point| point.seam != Seam::StoreFailure);
        match name.as_str() {
            BAD => Err(Failure::transient("it always fails")),
            FLAKY if first || self.until_stored.as_ref().is_some_and(is_not_stored) => {
                Err(Failure::transient("it fails first"))
            }
            _ => Ok(Handled::Applied),
        }
    }
}
