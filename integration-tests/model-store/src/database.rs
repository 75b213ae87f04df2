//! A test's handle to the server.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::admin::InboxEntry;
use parking_lot::{Mutex, MutexGuard, RwLock};
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::engine::Change;
use crate::failures::table::rows_of;
use crate::rows::FailureRow;
use crate::server::Server;
use crate::store::ModelStore;
use crate::{ClientId, admin};

/// One round trip to the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The operation, as errors name it. A handler's transaction has `claim`, `write`, and `commit` or `rollback`.
    pub name: &'static str,
    /// Whether it has a COMMIT, or a change that commits by itself.
    pub commits: bool,
}

/// What the network does to a round trip. The default is immediate and reliable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// Half of it passes before the statement runs, and half after. The store's own calls time out after 35 seconds.
    pub latency: Duration,
    /// Whether the connection breaks.
    pub loss: Option<Loss>,
}

/// When a connection breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Before the statement runs.
    Request,
    /// After it has run.
    Response,
}

/// A committed row of the failure table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredMessage {
    /// The message id, or empty if it has none.
    pub id: String,
    /// The queue or topic.
    pub source: String,
    /// Its state.
    pub state: State,
    /// The failures since the first delivery or the last replay.
    pub attempts: u32,
    /// When its delay ends, or when it became a dead letter.
    pub due_at: OffsetDateTime,
}

/// A database server. Clones refer to the same one.
#[derive(Clone)]
pub struct Database(Arc<Shared>);

struct Shared {
    server: Mutex<Server>,
    interceptor: RwLock<Box<dyn Fn(Statement) -> Reply + Send + Sync>>,
}

impl Database {
    /// Creates an empty database whose clock starts at `epoch` and follows tokio's. Call it inside the runtime.
    ///
    /// Statements at the same instant get timestamps that are a nanosecond apart.
    #[must_use]
    pub fn new(epoch: OffsetDateTime) -> Self {
        let server = Mutex::new(Server::new(epoch, Instant::now()));
        Self(Arc::new(Shared { server, interceptor: RwLock::new(Box::new(|_| Reply::default())) }))
    }

    /// Creates a client with its own pool of connections.
    #[must_use]
    pub fn connect(&self, pool_size: usize) -> ModelStore {
        ModelStore::new(self.clone(), pool_size)
    }

    /// With `false`, ends every connection and transaction, and refuses new ones.
    pub fn set_available(&self, is_available: bool) {
        let mut server = self.server();
        server.is_available = is_available;
        if !is_available {
            server.close_all();
            server.engine.restarts += 1;
        }
    }

    /// Sets the function that the calling client asks once for each round trip.
    pub fn set_interceptor(&self, interceptor: impl Fn(Statement) -> Reply + Send + Sync + 'static) {
        *self.0.interceptor.write() = Box::new(interceptor);
    }

    /// Sets the function that receives every [`Change`], in order. It must not call the database.
    ///
    /// A statement that has waited for a lock may commit during another client's call.
    pub fn set_observer(&self, observer: impl Fn(ClientId, Change) + Send + Sync + 'static) {
        self.server().engine.observer = Some(Box::new(observer));
    }

    /// Returns the rows of the failure table, in their order of arrival.
    #[must_use]
    pub fn stored_messages(&self) -> Vec<StoredMessage> {
        let describe = |row @ &FailureRow { state, attempts, due_at, .. }: &FailureRow| StoredMessage {
            id: row.message_id_text(),
            source: row.source.clone(),
            state,
            attempts,
            due_at,
        };
        self.server().committed().failures.iter().map(|(_, row)| describe(row)).collect()
    }

    /// Counts the stored messages that are not dead letters, and the leased keys that have no such message.
    #[must_use]
    pub fn stored_backlog(&self) -> usize {
        let mut server = self.server();
        let db = server.committed();
        let emptied = db
            .keys
            .keys_where(|id, key| key.owner.is_some() && !rows_of(db, *id).any(FailureRow::is_waiting));
        db.failures.iter().filter(|(_, row)| row.is_waiting()).count() + emptied.len()
    }

    /// Returns the entries of the messages that have a row of attempt counters.
    #[must_use]
    pub fn attempt_counters(&self) -> Vec<InboxEntry> {
        admin::attempt_counters(self.server().committed())
    }

    /// Returns the number of open transactions.
    #[must_use]
    pub fn open_transactions(&self) -> usize {
        self.server().open_transactions()
    }

    pub(crate) fn server(&self) -> MutexGuard<'_, Server> {
        let mut server = self.0.server.lock();
        server.advance(Instant::now());
        server
    }

    pub(crate) fn intercept(&self, statement: Statement) -> Reply {
        self.0.interceptor.read()(statement)
    }
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}
