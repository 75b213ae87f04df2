//! The server as a state machine: its connections, their waits for locks, and its timeouts.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use time::OffsetDateTime;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::ClientId;
use crate::engine::{Engine, Transaction};
use crate::error::{ConnectionId, Error, Executed, Interrupt};

const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_IN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) type Rows = Box<dyn Any + Send>;

/// The statements of one round trip. They are called again after each wait for a lock.
pub(crate) type Work = Box<dyn FnMut(&mut Engine) -> Executed<Rows> + Send>;

pub(crate) struct Response {
    pub(crate) result: Result<Rows, Error>,
    /// How long the query waited for locks.
    pub(crate) waited: Duration,
}

struct Query {
    connection: ConnectionId,
    work: Work,
    received_at: Instant,
    timestamp: OffsetDateTime,
    /// Once the query has waited, tells the client that it has ended, or that the next deadline has changed.
    changed: OnceLock<Arc<Notify>>,
}

impl Query {
    fn notify_client(&self) {
        if let Some(changed) = self.changed.get() {
            changed.notify_one();
        }
    }
}

struct Waiter {
    query: Query,
    holder: ConnectionId,
    /// PostgreSQL checks once for each wait, and aborts the transaction that finds the cycle.
    deadlock_check_at: Option<Instant>,
    timeout_at: Instant,
}

impl Waiter {
    fn deadline(&self) -> Instant {
        self.deadlock_check_at.map_or(self.timeout_at, |check| check.min(self.timeout_at))
    }
}

#[derive(Default)]
struct Backend {
    transaction: Transaction,
    response: Option<Response>,
    /// The client learns of the idle timeout with its next statement.
    has_timed_out: bool,
}

pub(crate) struct Server {
    pub(crate) engine: Engine,
    pub(crate) is_available: bool,
    /// The database's time at `started_at`.
    epoch: OffsetDateTime,
    started_at: Instant,
    now: Instant,
    /// Since `epoch`.
    last_timestamp: Duration,
    last_connection: u64,
    last_client: u64,
    backends: BTreeMap<ConnectionId, Backend>,
    /// When the transactions that are between two statements time out.
    idle_deadlines: BTreeMap<ConnectionId, Instant>,
    /// In the order of their arrival.
    waiters: Vec<Waiter>,
}

impl Server {
    pub(crate) fn new(epoch: OffsetDateTime, now: Instant) -> Self {
        Self {
            engine: Engine::default(),
            is_available: true,
            epoch,
            started_at: now,
            now,
            last_timestamp: Duration::ZERO,
            last_connection: 0,
            last_client: 0,
            backends: BTreeMap::new(),
            idle_deadlines: BTreeMap::new(),
            waiters: Vec::new(),
        }
    }

    /// Virtual time stands still between statements, but on a real server no two have the same timestamp.
    fn timestamp(&mut self) -> OffsetDateTime {
        self.last_timestamp = (self.last_timestamp + Duration::from_nanos(1)).max(self.now - self.started_at);
        self.epoch + self.last_timestamp
    }

    /// Applies the timeouts up to `now`, each at its own time.
    pub(crate) fn advance(&mut self, now: Instant) {
        while let Some((deadline, connection)) = self.next_deadline().filter(|(deadline, _)| *deadline <= now)
        {
            self.now = self.now.max(deadline);
            if let Some(index) = self.waiters.iter().position(|waiter| waiter.query.connection == connection)
            {
                self.check_waiter(index);
            } else {
                let response = self.take_response(connection).ok();
                self.close(connection);
                self.backends
                    .insert(connection, Backend { response, has_timed_out: true, ..Backend::default() });
            }
        }
        self.now = self.now.max(now);
    }

    fn next_deadline(&self) -> Option<(Instant, ConnectionId)> {
        if self.open_transactions() == 0 {
            return None;
        }
        let waits = self.waiters.iter().map(|waiter| (waiter.deadline(), waiter.query.connection));
        self.idle_deadlines.iter().map(|(connection, deadline)| (*deadline, *connection)).chain(waits).min()
    }

    fn check_waiter(&mut self, index: usize) {
        let Waiter { holder, timeout_at, ref query, .. } = self.waiters[index];
        let holders = std::iter::successors(Some(holder), |holder| Some(self.waiter(*holder)?.holder));
        let error = if timeout_at <= self.now {
            Error::LockTimeout
        } else if holders.take(self.waiters.len()).any(|holder| holder == query.connection) {
            Error::Deadlock
        } else {
            self.waiters[index].deadlock_check_at = None;
            return;
        };
        let query = self.waiters.remove(index).query;
        self.run(Query { work: Box::new(move |_| Err(error.into())), ..query });
        self.resume_waiters();
    }

    fn waiter(&self, connection: ConnectionId) -> Option<&Waiter> {
        self.waiters.iter().find(|waiter| waiter.query.connection == connection)
    }

    pub(crate) fn open_transactions(&self) -> usize {
        self.idle_deadlines.len() + self.waiters.len()
    }

    pub(crate) const fn new_client(&mut self) -> ClientId {
        self.last_client += 1;
        ClientId(self.last_client)
    }

    pub(crate) fn accept(&mut self, client: ClientId) -> Option<ConnectionId> {
        self.is_available.then(|| {
            self.last_connection += 1;
            self.backends.insert((self.last_connection, client), Backend::default());
            (self.last_connection, client)
        })
    }

    pub(crate) fn close(&mut self, connection: ConnectionId) {
        if let Some(backend) = self.backends.remove(&connection) {
            let timed_out = self.idle_deadlines.get(&connection).is_some_and(|at| *at <= self.now);
            let values = backend.transaction.writes.into_iter().map(|(_, value)| value);
            self.engine.report_lost(connection.1, values, timed_out);
        }
        let waiter = self.waiters.extract_if(.., |waiter| waiter.query.connection == connection).next();
        if self.idle_deadlines.remove(&connection).is_some() || waiter.is_some() {
            self.engine.enter(connection, self.epoch + self.last_timestamp);
            self.engine.roll_back();
            self.resume_waiters();
        }
    }

    pub(crate) fn close_all(&mut self) {
        // No waiter may run when its holder's connection is closed.
        for Waiter { query, .. } in self.waiters.drain(..) {
            self.idle_deadlines.insert(query.connection, self.now + IDLE_IN_TRANSACTION_TIMEOUT);
            query.notify_client();
        }
        for connection in Vec::from_iter(self.backends.keys().copied()) {
            self.close(connection);
        }
    }

    pub(crate) fn expect_open(&mut self, connection: ConnectionId) -> Result<(), Error> {
        if self.backends.get(&connection).ok_or(Error::ConnectionLost)?.has_timed_out {
            self.backends.remove(&connection);
            return Err(Error::IdleTimeout);
        }
        Ok(())
    }

    /// The committed rows, for a query outside a transaction.
    pub(crate) fn committed(&mut self) -> &Engine {
        let timestamp = self.timestamp();
        self.engine.enter(ConnectionId::default(), timestamp);
        &self.engine
    }

    pub(crate) fn submit(&mut self, connection: ConnectionId, work: Work) -> Result<(), Error> {
        self.expect_open(connection)?;
        let timestamp = self.timestamp();
        self.run(Query { connection, work, received_at: self.now, timestamp, changed: OnceLock::new() });
        self.resume_waiters();
        Ok(())
    }

    /// If the connection's query is waiting: what notifies its client, and when that must [advance](Self::advance) the server.
    pub(crate) fn wait_of(&self, connection: ConnectionId) -> Option<(Arc<Notify>, Instant)> {
        Some((
            Arc::clone(self.waiter(connection)?.query.changed.get_or_init(Arc::default)),
            self.next_deadline()?.0,
        ))
    }

    pub(crate) fn take_response(&mut self, connection: ConnectionId) -> Result<Response, Error> {
        self.backends
            .get_mut(&connection)
            .and_then(|backend| backend.response.take())
            .ok_or(Error::ConnectionLost)
    }

    fn run(&mut self, mut query: Query) {
        let Some(backend) = self.backends.get_mut(&query.connection) else { return };
        self.idle_deadlines.remove(&query.connection);
        self.engine.enter(query.connection, query.timestamp);
        self.engine.transaction = std::mem::take(&mut backend.transaction);
        let executed = (query.work)(&mut self.engine);
        match &executed {
            Ok(_) if self.engine.transaction.began_at.is_none() => self.engine.commit(),
            Ok(_) => {}
            Err(Interrupt::Error(_)) => self.engine.fail(),
            Err(Interrupt::LockedBy(_)) => self.engine.undo_statement(),
        }
        backend.transaction = std::mem::take(&mut self.engine.transaction);
        let result = match executed {
            Ok(rows) => Ok(rows),
            Err(Interrupt::Error(error)) => Err(error),
            Err(Interrupt::LockedBy(holder)) => {
                let timeout_at = self.now + backend.transaction.lock_timeout.unwrap_or(LOCK_TIMEOUT);
                let timeout_at = timeout_at.min(query.received_at + STATEMENT_TIMEOUT);
                let deadlock_check_at = Some(self.now + DEADLOCK_TIMEOUT);
                self.waiters.push(Waiter { query, holder, deadlock_check_at, timeout_at });
                // If this client freezes, the others must apply its timeouts.
                return self.waiters.iter().for_each(|waiter| waiter.query.notify_client());
            }
        };
        if backend.transaction.began_at.is_some() {
            self.idle_deadlines.insert(query.connection, self.now + IDLE_IN_TRANSACTION_TIMEOUT);
        }
        backend.response = Some(Response { result, waited: self.now - query.received_at });
        query.notify_client();
    }

    fn resume_waiters(&mut self) {
        while let Some(holder) = self.engine.released.pop() {
            for waiter in Vec::from_iter(self.waiters.extract_if(.., |waiter| waiter.holder == holder)) {
                self.run(waiter.query);
            }
        }
    }
}
