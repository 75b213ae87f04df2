//! A client and its connection pool.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_inbox::driver::dead_letters::FailureAdmin;
use aftercommit_inbox::driver::failures::FailureStore;
use aftercommit_inbox::driver::store::SharedState;
use async_trait::async_trait;
use time::OffsetDateTime;
use tokio::sync::Semaphore;

use crate::connection::{Connection, Statements};
use crate::database::Database;
use crate::engine::Engine;
use crate::error::Error;
use crate::session::ModelSession;

/// That of a pool which the PostgreSQL store opens.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

const ACQUIRING: &str = "acquiring a connection";

/// Identifies a [`ModelStore`] and its clones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId(pub(crate) u64);

/// One client of a [`Database`]. Clones share its pool.
#[derive(Clone, Debug)]
pub struct ModelStore {
    database: Database,
    pool: Arc<Semaphore>,
    pool_size: usize,
    client: ClientId,
    shared: SharedState,
    pub(crate) writes_on_completion: bool,
}

impl ModelStore {
    pub(crate) fn new(database: Database, pool_size: usize) -> Self {
        let client = database.server().new_client();
        Self {
            database,
            pool: Arc::new(Semaphore::new(pool_size)),
            pool_size,
            client,
            shared: SharedState::default(),
            writes_on_completion: false,
        }
    }

    /// Makes the completion of a lease [write](Connection::write) its message's id, as a trigger would. An observer then sees every
    /// completion, also one that runs no code of the handler.
    #[must_use]
    pub const fn write_on_completion(mut self) -> Self {
        self.writes_on_completion = true;
        self
    }

    /// Returns the id with which the [observer](Database::set_observer) receives this client's changes.
    #[must_use]
    pub const fn client_id(&self) -> ClientId {
        self.client
    }

    /// sqlx tests a pooled connection and replaces a broken one, so every session can simply have a new connection.
    pub(crate) async fn session(&self) -> Result<ModelSession, StoreError> {
        let connection = match self.try_connect() {
            Some(connection) => Some(connection),
            None => Box::pin(tokio::time::timeout(ACQUIRE_TIMEOUT, self.connect())).await.ok().flatten(),
        };
        connection
            .map(ModelSession::new)
            .ok_or_else(|| Error::PoolTimeout.in_call(ACQUIRING, Error::of_statement))
    }

    fn try_connect(&self) -> Option<Connection> {
        let slot = Arc::clone(&self.pool).try_acquire_owned().ok()?;
        let id = self.database.server().accept(self.client)?;
        Some(Connection::new(self.database.clone(), id, slot))
    }

    /// Retries a refused connection with sqlx's backoff.
    async fn connect(&self) -> Option<Connection> {
        let (slot, mut backoff) =
            (Arc::clone(&self.pool).acquire_owned().await.ok()?, Duration::from_millis(10));
        loop {
            if let Some(id) = self.database.server().accept(self.client) {
                return Some(Connection::new(self.database.clone(), id, slot));
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(ACQUIRE_TIMEOUT / 5);
        }
    }

    pub(crate) async fn read<T>(
        &self,
        name: &'static str,
        read: impl FnOnce(&Engine) -> T,
    ) -> Result<T, StoreError> {
        self.session().await?.read(name, read).await
    }

    pub(crate) async fn change<T: Send + 'static>(
        &self,
        name: &'static str,
        statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        self.session().await?.change(name, statements).await
    }

    pub(crate) async fn autocommit<T: Send + 'static>(
        &self,
        name: &'static str,
        statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        self.session().await?.autocommit(name, statements).await
    }

    pub(crate) async fn change_durably<T: Send + 'static>(
        &self,
        name: &'static str,
        statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        let mut session = self.session().await?;
        let rows = session.write(name, statements).await?;
        session.commit_durably(name).await.map(|()| rows)
    }

    /// The tables always exist, so only the round trip can fail.
    pub(crate) async fn check_tables(&self) -> Result<(), StoreError> {
        self.read("checking the tables", |_| ()).await
    }
}

#[async_trait]
impl InboxStore for ModelStore {
    type Connection = Connection;
    type Session = ModelSession;

    fn product(&self) -> &'static str {
        "model"
    }

    fn max_sessions(&self) -> usize {
        self.pool_size.saturating_sub(2).max(1)
    }

    async fn apply_migrations(&self) -> Result<(), StoreError> {
        self.check_tables().await
    }

    /// There is no outbox.
    fn wake_relays(&self) {}

    async fn check(&self) -> Result<(), StoreError> {
        self.check_tables().await
    }

    async fn open(&self) -> Result<ModelSession, StoreError> {
        let mut session = self.session().await?;
        session.read(ACQUIRING, |_| ()).await.map(|()| session)
    }

    fn classify(&self, error: &(dyn std::error::Error + 'static)) -> Option<Fault> {
        std::iter::successors(Some(error), |&error| error.source())
            .find_map(|error| error.downcast_ref::<Error>()?.of_handler())
    }

    fn shared_state(&self) -> SharedState {
        self.shared.clone()
    }

    fn failure_store(&self) -> Arc<dyn FailureStore> {
        Arc::new(Tables(self.clone()))
    }

    fn failure_admin(&self) -> Arc<dyn FailureAdmin> {
        Arc::new(Tables(self.clone()))
    }

    fn consumer_control(&self) -> Arc<dyn ConsumerControl> {
        Arc::new(Tables(self.clone()))
    }

    async fn is_empty_for(&self, consumer: &ConsumerName) -> Result<bool, StoreError> {
        self.read("reading the inbox", |db| db.records.iter().all(|((name, _), _)| name != consumer)).await
    }

    async fn pruned_through(&self, consumer: &ConsumerName) -> Result<Option<OffsetDateTime>, StoreError> {
        self.read("reading the retention state", |db| db.retention.get(consumer)?.pruned_through).await
    }
}

/// Implements the stores, whose method names would be ambiguous on [`ModelStore`].
pub(crate) struct Tables(pub(crate) ModelStore);
