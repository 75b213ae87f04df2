//! A consumer at work on PostgreSQL, and what its handler was called for.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use aftercommit_core::{BoxError, Failure, Message};
use aftercommit_inbox::{Consumer, Handled, Handler, Running, metric};
use aftercommit_integration_tests::counted::Counted;
use aftercommit_integration_tests::database::{Database, effect};
use aftercommit_pulsar::Config;
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use super::place::{Place, broker, by, id};
use crate::fixtures::pulsar::server::Way;

/// What a handler call does.
pub(crate) enum Step {
    Apply,
    /// Applies when there is a permit.
    Wait(Arc<Semaphore>),
    Fail,
}

/// Writes one row per message. Clones share what they saw.
#[derive(Clone)]
pub(crate) struct Business {
    step: Arc<dyn Fn(&Message) -> Step + Send + Sync>,
    seen: Arc<Mutex<Vec<(Instant, Message)>>>,
}

impl Business {
    pub(crate) fn new(step: impl Fn(&str) -> Step + Send + Sync + 'static) -> Self {
        Self { step: Arc::new(move |message| step(&id(message))), seen: Arc::default() }
    }

    /// When it was called for this message.
    pub(crate) fn calls(&self, of: &str) -> Vec<Instant> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.iter().filter(|(_, message)| id(message) == of).map(|(at, _)| *at).collect()
    }

    /// How often it was called.
    pub(crate) fn count(&self) -> usize {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

#[async_trait]
impl Handler<PgInbox> for Business {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), message.clone()));
        match (self.step)(message) {
            Step::Apply => {}
            Step::Wait(permits) => drop(permits.acquire_owned().await),
            Step::Fail => return Err(Failure::transient("it fails")),
        }
        let position = message.origin.position.as_deref().unwrap_or_default();
        effect(db, &id(message), position).await?;
        Ok(Handled::Applied)
    }
}

/// A schema of one's own on the server that all tests share.
pub(crate) async fn database() -> Result<Database, BoxError> {
    Ok(Database::create(&xtask::services::postgres::url()?, "pulsar_cases").await)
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
    let consumer = Consumer::new(database.inbox(), business.clone()).shutdown_within(Duration::from_secs(60));
    Ok(tune(consumer).start(broker(config).await?, place.subscription()).await?)
}

pub(crate) async fn end(running: Running) -> Result<(), BoxError> {
    running.shut_down();
    Ok(running.ended().await?)
}

/// How many messages of the place's consumer had this outcome, all its members together.
pub(crate) fn outcomes(place: &Place, outcome: &str) -> u64 {
    Counted::install().of(place.consumer(), metric::MESSAGES, outcome)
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
        for proxy in self.way.proxies() {
            proxy.refuse();
            proxy.cut();
        }
        self.process.shutdown_background();
    }
}
