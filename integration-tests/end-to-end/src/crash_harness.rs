//! The workload, the consumer and the final checks of the tests that inject a fault and then restart the consumer.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::faults::{FaultyHandler, FaultyStore, Script, Seam};
use aftercommit_conformance::driver::inbox::{Effect, InboxSandbox};
use aftercommit_conformance::driver::poll::Pacer;
use aftercommit_core::{BoxError, Failure, Message, Subscription};
use aftercommit_inbox::{Consumer, Handled, Handler, InboxStore};
use async_trait::async_trait;
use tokio::time::Instant;

use crate::test_consumer::id;

/// The consumer's name.
pub const CONSUMER: &str = "billing";
/// Always fails, and is dead-lettered after its last attempt.
pub const BAD: &str = "bad";
/// Fails once in each run.
pub const FLAKY: &str = "flaky";
/// Does not decode.
pub const POISON: &str = "poison";
/// The id and body of each message to publish, in order.
pub const SENT: [&str; 9] = ["one", "two", "one", BAD, FLAKY, POISON, "three", "two", "four"];
const APPLIED: [&str; 5] = ["one", "two", FLAKY, "three", "four"];

/// How a run of the consumer ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunEnd {
    /// Nothing is left to consume.
    Drained,
    /// The consumer exited or stalled with messages unsettled.
    Stopped,
    /// The script's crash was injected.
    Crashed,
}

/// Inspects a broker without faults.
#[async_trait]
pub trait Queues: Send + Sync {
    /// The number of messages in the source and its retry tiers.
    async fn depth(&self, subscription: &Subscription) -> Result<u64, BoxError>;

    /// The ids of the dead letters.
    async fn dead_letters(&self, subscription: &Subscription) -> Result<Vec<String>, BoxError>;
}

/// The broker and the database, which survive a crash.
#[expect(missing_debug_implementations, reason = "a sandbox has none")]
pub struct Harness<S: InboxStore, Q> {
    /// The broker, with [`SENT`] published.
    pub queues: Q,
    /// The database.
    pub database: Arc<dyn InboxSandbox<S>>,
    /// The subscription of [`CONSUMER`].
    pub subscription: Subscription,
    /// Whether the effects must be in the order of publishing.
    pub is_ordered: bool,
}

impl<S: InboxStore, Q: Queues> Harness<S, Q> {
    /// A consumer on its own connections, whose store and handler follow the script.
    ///
    /// A message that fails in a batch is rerun at once. With `fails_until_stored`, [`FLAKY`] keeps failing until it reaches
    /// the failure table.
    pub async fn consumer(
        &self,
        script: &Script,
        batch: usize,
        fails_until_stored: bool,
    ) -> Result<Consumer<FaultyStore<S>>, BoxError> {
        let store = FaultyStore::new(self.database.store().await?, script.clone());
        let until_stored = fails_until_stored.then(|| script.clone());
        let handler =
            TestHandler { database: Arc::clone(&self.database), seen: Mutex::default(), until_stored };
        let consumer = bare(Consumer::new(store, FaultyHandler::new(handler, script.clone())));
        Ok(consumer.max_batch(batch).shutdown_timeout(Duration::from_secs(5)))
    }

    /// Whether the source, its retry tiers and the failure table have no message left. Cancel safe.
    pub async fn is_drained(&self) -> Result<bool, BoxError> {
        if self.queues.depth(&self.subscription).await? > 0 {
            return Ok(false);
        }
        // A crash cancels the caller. sqlx cannot reuse a MySQL connection after a cancelled PREPARE, and the sandbox has only one.
        let database = Arc::clone(&self.database);
        Ok(tokio::spawn(async move { database.waiting().await }).await?? == 0)
    }

    /// Waits until nothing is left, or the consumer exits, or it is inactive for `idle`. Inactivity before the fault only means
    /// a slow machine.
    pub async fn wait(
        &self,
        script: &Script,
        idle: Duration,
        has_exited: &(dyn Fn() -> bool + Sync),
    ) -> Result<RunEnd, BoxError> {
        let (mut points, mut since) = (0, Instant::now());
        let mut pacer = Pacer::start();
        while since.elapsed() < idle || !script.has_fired() {
            let (has_exited, now) = (has_exited(), script.trace().len());
            // A message that moved between queues during the count may have been missed in both.
            if self.is_drained().await? && script.trace().len() == now {
                return Ok(RunEnd::Drained);
            }
            if has_exited {
                break;
            }
            if now != points {
                (points, since) = (now, Instant::now());
            }
            pacer.pause().await;
        }
        Ok(RunEnd::Stopped)
    }

    /// Checks for one effect per id, no loss and empty queues.
    pub async fn check(&self) -> Result<(), BoxError> {
        let effects = self.database.effects().await?.into_iter().map(|effect| String::from_utf8(effect.id));
        let (mut effects, mut expected) = (effects.collect::<Result<Vec<_>, _>>()?, APPLIED);
        if !self.is_ordered {
            effects.sort_unstable();
            expected.sort_unstable();
        }
        let is_at_broker = self.subscription.has_failures_at_broker();
        let mut dead_letters = if is_at_broker {
            self.queues.dead_letters(&self.subscription).await?
        } else {
            self.database.dead_letters().await?.iter().map(id).collect()
        };
        dead_letters.sort_unstable();
        // A duplicate dead letter is allowed at the broker; a missing one is a lost message.
        if is_at_broker {
            dead_letters.dedup();
        }
        let is_drained = self.is_drained().await?;
        if effects == expected && dead_letters == [BAD, POISON] && is_drained {
            return Ok(());
        }
        Err(format!("effects {effects:?}, dead letters {dead_letters:?}, drained: {is_drained}").into())
    }
}

struct TestHandler<S: InboxStore> {
    database: Arc<dyn InboxSandbox<S>>,
    seen: Mutex<HashSet<String>>,
    until_stored: Option<Script>,
}

#[async_trait]
impl<S: InboxStore> Handler<FaultyStore<S>> for TestHandler<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        match message.body.as_deref() {
            Some(body) if body == POISON.as_bytes() => Err(Failure::poison("it does not decode")),
            _ => Ok(()),
        }
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let id = id(message);
        let effect = Effect { consumer: CONSUMER.into(), id: id.clone().into(), note: String::new() };
        self.database.record(db, &effect).await?;
        let is_first = self.seen.lock().unwrap().insert(id.clone());
        let is_not_stored =
            |script: &Script| script.trace_of(FLAKY).iter().all(|point| point.seam != Seam::StoreFailure);
        match id.as_str() {
            BAD => Err(Failure::transient("it always fails")),
            FLAKY if is_first || self.until_stored.as_ref().is_some_and(is_not_stored) => {
                Err(Failure::transient("it fails first"))
            }
            _ => Ok(Handled::Applied),
        }
    }
}
