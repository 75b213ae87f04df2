//! A consumer on PostgreSQL whose handler records its calls, for the broker-specific cases.
#![allow(missing_docs, missing_debug_implementations, clippy::must_use_candidate, reason = "test support")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit_conformance::driver::bare;
use aftercommit_core::{BoxError, Failure, Message};
use aftercommit_inbox::{Consumer, Handled, Handler, Running, metric};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use sqlx::postgres::PgConnection;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use crate::database::{Database, effect};
use crate::metrics::Metrics;
use crate::until::{TIMEOUT, until_true};

/// What a handler call does.
pub enum Step {
    Apply,
    Slow(Duration),
    /// Applies the message once a permit is available.
    Wait(Arc<Semaphore>),
    Fail,
    /// Fails with this text.
    FailWith(String),
    Poison,
    /// Returns this failure.
    Return(Failure),
}

/// A handler that writes one row per message. Clones share the record of calls.
#[derive(Clone)]
pub struct TestHandler {
    step: Arc<dyn Fn(&str) -> Step + Send + Sync>,
    calls: Arc<Mutex<Vec<(Instant, Message)>>>,
}

impl TestHandler {
    /// `step` receives the message id.
    pub fn new(step: impl Fn(&str) -> Step + Send + Sync + 'static) -> Self {
        Self { step: Arc::new(step), calls: Arc::default() }
    }

    /// The messages of all calls, in order.
    pub fn seen(&self) -> Vec<Message> {
        self.lock().iter().map(|(_, message)| message.clone()).collect()
    }

    pub fn count(&self) -> usize {
        self.lock().len()
    }

    pub fn call_times(&self, of: &str) -> Vec<Instant> {
        self.lock().iter().filter(|(_, message)| id(message) == of).map(|(at, _)| *at).collect()
    }

    pub fn calls(&self, of: &str) -> usize {
        self.call_times(of).len()
    }

    pub async fn until_called_for(&self, wanted: &str) {
        until_true(&format!("the handler is called for {wanted}"), TIMEOUT, || self.calls(wanted) > 0).await;
    }

    pub fn assert_called_once_each(&self, ids: &[String]) {
        let often: Vec<_> =
            ids.iter().map(|id| (id, self.calls(id))).filter(|(_, calls)| *calls != 1).collect();
        assert!(often.is_empty(), "not called once: {often:?}");
    }

    /// A consumer with this handler, whose metrics are recorded.
    pub fn consumer(&self, database: &Database) -> Consumer<PgInbox> {
        Metrics::install();
        bare(Consumer::new(database.inbox(), self.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Instant, Message)>> {
        self.calls.lock()
    }
}

#[async_trait]
impl Handler<PgInbox> for TestHandler {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        self.lock().push((Instant::now(), message.clone()));
        match (self.step)(&id(message)) {
            Step::Apply => {}
            Step::Slow(time) => tokio::time::sleep(time).await,
            Step::Wait(permits) => drop(permits.acquire_owned().await),
            Step::Fail => return Err(Failure::transient("it fails")),
            Step::FailWith(error) => return Err(Failure::transient(error)),
            Step::Poison => return Err(Failure::poison("malformed")),
            Step::Return(failure) => return Err(failure),
        }
        let position = message.origin.position.as_deref().unwrap_or_default();
        effect(db, &id(message), position).await?;
        Ok(Handled::Applied)
    }
}

pub fn id(message: &Message) -> String {
    String::from_utf8_lossy(message.id.as_deref().unwrap_or_default()).into_owned()
}

/// Creates a schema on the shared server.
pub async fn database() -> Result<Database, BoxError> {
    Ok(Database::create(&test_servers::services::postgres::url()?, "cases").await)
}

pub type Tune = fn(Consumer<PgInbox>) -> Consumer<PgInbox>;

pub async fn shut_down(running: Running) -> Result<(), BoxError> {
    Ok(running.until(async {}).await?)
}

/// How many messages had this outcome, across all instances of the consumer.
pub fn outcomes(consumer: &str, outcome: &str) -> u64 {
    Metrics::read().count(consumer, metric::MESSAGES, outcome)
}

/// How many settlements had this result.
pub fn settlements(consumer: &str, result: &str) -> u64 {
    Metrics::read().count(consumer, metric::SETTLED, result)
}

/// A consumer on its own runtime, so that a test can simulate a crash.
pub struct Killable {
    runtime: Runtime,
    disconnect: Box<dyn Fn() + Send>,
    _running: Running,
}

impl Killable {
    /// `disconnect` must cut the consumer's proxies, so that nothing it sends after the kill reaches the broker.
    pub async fn start(
        start: impl Future<Output = Result<Running, BoxError>> + Send + 'static,
        disconnect: impl Fn() + Send + 'static,
    ) -> Result<Self, BoxError> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let running = runtime.spawn(start).await??;
        Ok(Self { runtime, disconnect: Box::new(disconnect), _running: running })
    }

    pub fn kill(self) {
        (self.disconnect)();
        self.runtime.shutdown_background();
    }
}
