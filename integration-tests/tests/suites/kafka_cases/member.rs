//! A consumer at work on PostgreSQL, and what its handler was called for.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aftercommit_core::{BoxError, Failure, Message, chain};
use aftercommit_inbox::{Consumer, Handled, Handler, Running, metric};
use aftercommit_integration_tests::counted::Counted;
use aftercommit_integration_tests::database::{Database, effect};
use aftercommit_integration_tests::until::{PATIENCE, until, until_true};
use aftercommit_kafka::Config;
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use super::place::{Place, broker, by, id};
use crate::fixtures::kafka::server::Way;

/// What a handler call does.
pub(crate) enum Step {
    Apply,
    Slow(Duration),
    /// Applies when there is a permit.
    Wait(Arc<Semaphore>),
    Fail,
    /// The same in so many words.
    FailSaying(String),
    Poison,
}

/// Writes one row per message. Clones share what they saw.
#[derive(Clone)]
pub(crate) struct Business {
    step: Arc<dyn Fn(&Message) -> Step + Send + Sync>,
    seen: Arc<Mutex<Vec<Message>>>,
}

impl Business {
    pub(crate) fn new(step: impl Fn(&str) -> Step + Send + Sync + 'static) -> Self {
        Self { step: Arc::new(move |message| step(&id(message))), seen: Arc::default() }
    }

    /// What it was called for, in order.
    pub(crate) fn seen(&self) -> Vec<Message> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn calls(&self, of: &str) -> usize {
        self.seen().iter().filter(|message| id(message) == of).count()
    }

    pub(crate) async fn until_called_for(&self, wanted: &str) {
        until_true(&format!("the handler is called for {wanted}"), PATIENCE, || self.calls(wanted) > 0).await;
    }

    pub(crate) fn was_called_once_each(&self, ids: &[String]) {
        let often: Vec<_> =
            ids.iter().map(|id| (id, self.calls(id))).filter(|(_, calls)| *calls != 1).collect();
        assert!(often.is_empty(), "not called once: {often:?}");
    }
}

#[async_trait]
impl Handler<PgInbox> for Business {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).push(message.clone());
        match (self.step)(message) {
            Step::Apply => {}
            Step::Slow(time) => tokio::time::sleep(time).await,
            Step::Wait(permits) => drop(permits.acquire_owned().await),
            Step::Fail => return Err(Failure::transient("it fails")),
            Step::FailSaying(words) => return Err(Failure::transient(words)),
            Step::Poison => return Err(Failure::poison("it cannot be")),
        }
        let position = message.origin.position.as_deref().unwrap_or_default();
        effect(db, &id(message), position).await?;
        Ok(Handled::Applied)
    }
}

/// A schema of one's own on the server that all tests share.
pub(crate) async fn database() -> Result<Database, BoxError> {
    Ok(Database::create(&xtask::services::postgres::url()?, "kafka_cases").await)
}

pub(crate) async fn forget(database: Database) {
    database.run(&format!("DROP SCHEMA {} CASCADE", database.schema())).await;
}

pub(crate) type Tune = fn(Consumer<PgInbox>) -> Consumer<PgInbox>;

pub(crate) async fn start(
    place: &Place,
    config: Config,
    database: &Database,
    business: &Business,
    tune: Tune,
) -> Result<Running, BoxError> {
    Counted::install();
    let subscription = place.subscription().with_retry(place.retry.clone());
    // As soon as the broker answers in the time that these settings give it, which may be short.
    let started = until("a consumer", PATIENCE, || async {
        let consumer = Consumer::new(database.inbox(), business.clone()).shutdown_within(PATIENCE);
        let started =
            async { tune(consumer).start(broker(config.clone()).await?, subscription.clone()).await };
        match started.await {
            Err(error) if error.is_retryable() => Err(chain(&error)),
            started => Ok(started),
        }
    });
    Ok(started.await?)
}

pub(crate) async fn end(running: Running) -> Result<(), BoxError> {
    running.shut_down();
    Ok(running.ended().await?)
}

/// How many messages of the place's consumer had this outcome, all its members together.
pub(crate) fn outcomes(place: &Place, outcome: &str) -> u64 {
    Counted::install().of(&place.consumer(), metric::MESSAGES, outcome)
}

/// How many settlements had this result.
pub(crate) fn settlements(place: &Place, result: &str) -> u64 {
    Counted::install().of(&place.consumer(), metric::SETTLED, result)
}

/// A member on a runtime and a way of its own, which dies from one moment to the next: what its client still
/// wants to say reaches nobody.
pub(crate) struct Mortal {
    process: Runtime,
    way: Way,
    _running: Running,
}

impl Mortal {
    pub(crate) async fn start(
        place: &Arc<Place>,
        change: impl FnOnce(Config) -> Config,
        database: &Database,
        business: &Business,
        tune: Tune,
    ) -> Result<Self, BoxError> {
        let process = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let way = place.server.way()?;
        let config = change(by(&way));
        let (place, database, business) = (Arc::clone(place), database.clone(), business.clone());
        let running =
            process.spawn(async move { start(&place, config, &database, &business, tune).await }).await??;
        Ok(Self { process, way, _running: running })
    }

    pub(crate) fn kill(self) {
        self.way.proxy().refuse();
        self.way.proxy().cut();
        self.process.shutdown_background();
    }
}
