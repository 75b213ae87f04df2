//! A scripted handler that records its calls.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use aftercommit_core::driver::dead_letter::readable;
use aftercommit_core::{Failure, Message};
use aftercommit_inbox::{BatchHandler, Handled, Handler, InboxStore};

use super::fixture::{Effect, InboxSandbox};
use crate::faults::FaultyStore;

/// The behaviour of one call. Every step writes its effect, so that a missing rollback is detected.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Apply,
    Reject,
    /// Fails transiently.
    Fail,
    /// Fails transiently, with this retry delay.
    RetryAfter(Duration),
    /// Fails with a poison error.
    Poison,
    /// Fails with an invariant error.
    Invariant,
    /// Fails with an infrastructure error.
    Infrastructure,
    Panic,
    /// Never returns.
    Hang,
    /// Runs a failing statement and ignores the error.
    Swallow,
    /// Runs SQL that ends the transaction.
    Raw(&'static str),
    /// Waits for a permit and applies.
    Wait(Arc<Semaphore>),
    /// Waits for a permit and fails with an invariant error.
    WaitInvariant(Arc<Semaphore>),
    /// Sleeps and applies.
    Slow(Duration),
    /// Sleeps and fails transiently.
    SlowFail(Duration),
}

/// One call of the handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    /// The message's native id as text, or its body where it has none.
    pub(crate) id: String,
    /// The number of calls for this id, including this one.
    pub(crate) nth: usize,
    /// The start time on the clock that times retries.
    pub(crate) at: Duration,
    pub(crate) key: Option<String>,
}

pub(crate) type Clock = Box<dyn Fn() -> Duration + Send + Sync>;
type Plan = Box<dyn Fn(&Call) -> Step + Send + Sync>;

pub(crate) struct Probe<S: InboxStore> {
    consumer: String,
    clock: Clock,
    database: Arc<dyn InboxSandbox<S>>,
    plan: Plan,
    recorded: Mutex<Recorded>,
    active: AtomicUsize,
}

#[derive(Default)]
struct Recorded {
    calls: Vec<Call>,
    /// The message of each call.
    messages: Vec<Message>,
    call_count: HashMap<String, usize>,
    decoded: HashSet<String>,
    written: HashSet<String>,
    max_concurrent: usize,
    batches: Vec<usize>,
}

impl<S: InboxStore> Probe<S> {
    pub(crate) fn new(
        consumer: &str,
        clock: Clock,
        database: Arc<dyn InboxSandbox<S>>,
        plan: impl Fn(&Call) -> Step + Send + Sync + 'static,
    ) -> Arc<Self> {
        let (consumer, plan) = (consumer.to_owned(), Box::new(plan));
        Arc::new(Self {
            consumer,
            clock,
            database,
            plan,
            recorded: Mutex::default(),
            active: AtomicUsize::new(0),
        })
    }

    pub(crate) fn calls(&self) -> Vec<Call> {
        self.recorded().calls.clone()
    }

    pub(crate) fn calls_of(&self, id: &str) -> usize {
        self.recorded().call_count.get(id).copied().unwrap_or_default()
    }

    /// The calls for an id, each with the delivered message.
    pub(crate) fn calls_with_messages(&self, id: &str) -> Vec<(Call, Message)> {
        let recorded = self.recorded();
        let calls = recorded.calls.iter().cloned().zip(recorded.messages.iter().cloned());
        calls.filter(|(call, _)| call.id == id).collect()
    }

    /// Whether a message was decoded, even if it was not handled.
    pub(crate) fn has_decoded(&self, id: &str) -> bool {
        self.recorded().decoded.contains(id)
    }

    /// Whether a call has written its effect, committed or not.
    pub(crate) fn has_written(&self, id: &str) -> bool {
        self.recorded().written.contains(id)
    }

    /// The peak number of concurrent calls.
    pub(crate) fn max_concurrent(&self) -> usize {
        self.recorded().max_concurrent
    }

    /// The sizes of the batches, for a batch handler.
    pub(crate) fn batches(&self) -> Vec<usize> {
        self.recorded().batches.clone()
    }

    fn recorded(&self) -> parking_lot::MutexGuard<'_, Recorded> {
        self.recorded.lock()
    }

    fn enter(&self, message: &Message) -> (Call, ActiveCall<'_>) {
        let id = name_of(message);
        let at = (self.clock)();
        let active = self.active.fetch_add(1, Ordering::SeqCst) + 1;
        let mut recorded = self.recorded();
        let call_count = recorded.call_count.entry(id.clone()).or_default();
        *call_count += 1;
        let nth = *call_count;
        let key = message.key.as_deref().map(|key| String::from_utf8_lossy(key).into_owned());
        let call = Call { id, nth, at, key };
        recorded.calls.push(call.clone());
        recorded.messages.push(message.clone());
        recorded.max_concurrent = recorded.max_concurrent.max(active);
        (call, ActiveCall(&self.active))
    }

    async fn work(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let (call, _active) = self.enter(message);
        let step = (self.plan)(&call);
        let effect = Effect {
            consumer: self.consumer.clone(),
            id: name_of(message).into_bytes(),
            note: readable(&String::from_utf8_lossy(message.body.as_deref().unwrap_or_default()), 200),
        };
        if matches!(step, Step::Swallow) {
            let _ = self.database.abort_transaction(db).await;
            let _ = self.database.record(db, &effect).await;
            return Ok(Handled::Applied);
        }
        self.database.record(db, &effect).await?;
        self.recorded().written.insert(call.id.clone());
        match step {
            Step::Apply | Step::Swallow => Ok(Handled::Applied),
            Step::Reject => Ok(Handled::Rejected),
            Step::Fail => Err(Failure::transient("downstream\0 said 503")),
            Step::RetryAfter(delay) => Err(Failure::transient("429").retry_after(delay)),
            Step::Poison => Err(Failure::poison("no such field")),
            Step::Invariant => Err(Failure::invariant("no such order")),
            Step::Infrastructure => Err(Failure::infrastructure("the cache is unavailable")),
            // Bypasses the panic hook, whose backtrace is slow and only adds noise.
            Step::Panic => std::panic::resume_unwind(Box::new(format!("the handler panics on {}", call.id))),
            Step::Hang => std::future::pending().await,
            Step::Raw(sql) => {
                // Some databases refuse the statement.
                let _ = self.database.raw(db, sql).await;
                Ok(Handled::Applied)
            }
            Step::Wait(permits) => {
                wait(&permits).await?;
                Ok(Handled::Applied)
            }
            Step::WaitInvariant(permits) => {
                wait(&permits).await?;
                Err(Failure::invariant("no such order"))
            }
            Step::Slow(time) => {
                tokio::time::sleep(time).await;
                Ok(Handled::Applied)
            }
            Step::SlowFail(time) => {
                tokio::time::sleep(time).await;
                Err(Failure::transient("downstream timed out with 503"))
            }
        }
    }
}

async fn wait(permits: &Semaphore) -> Result<(), Failure> {
    let permit = permits.acquire().await.map_err(|_| Failure::transient("no more permits"))?;
    permit.forget();
    Ok(())
}

/// Identifies a message by its native id, or by its body if it has none.
pub(crate) fn name_of(message: &Message) -> String {
    let id = message.id.as_deref().filter(|id| !id.is_empty());
    String::from_utf8_lossy(id.or(message.body.as_deref()).unwrap_or_default()).into_owned()
}

struct ActiveCall<'a>(&'a AtomicUsize);

impl Drop for ActiveCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The probe as a [`Handler`].
pub(crate) struct Single<S: InboxStore>(pub(crate) Arc<Probe<S>>);

#[async_trait]
impl<S: InboxStore> Handler<FaultyStore<S>> for Single<S> {
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.0.recorded().decoded.insert(name_of(message));
        match message.body.as_deref() {
            Some(b"poison") => Err(Failure::poison("broken\0 body")),
            _ => Ok(()),
        }
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        self.0.work(db, message).await
    }
}

/// The probe as a [`BatchHandler`].
pub(crate) struct Batch<S: InboxStore>(pub(crate) Arc<Probe<S>>);

#[async_trait]
impl<S: InboxStore> BatchHandler<FaultyStore<S>> for Batch<S> {
    async fn handle(&self, db: &mut S::Connection, messages: &[&Message]) -> Result<Vec<Handled>, Failure> {
        self.0.recorded().batches.push(messages.len());
        let mut handled = Vec::with_capacity(messages.len());
        for message in messages {
            handled.push(self.0.work(db, message).await?);
        }
        Ok(handled)
    }
}
