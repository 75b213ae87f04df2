//! The one connection outside a pool that keeps session state: it receives notifications, and holds advisory locks that end with the
//! process. Behind a transaction pooler it does neither, because that state would reach the pooler's other clients.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::driver::backoff::delay;
use futures_util::future::{Either, select};
use parking_lot::Mutex;
use sqlx::postgres::{PgConnectOptions, PgListener, PgPool, PgPoolOptions};
use sqlx::{Acquire as _, AssertSqlSafe, Connection as _};
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};

use super::driver::with_timeout;
use super::pooler;
use super::servers::{TIMEOUT, address};
use crate::liveness::{LivenessLock, LockId, LockState, MAX_RECONNECT_DELAY};

pub(super) const CHANNEL: &str = "aftercommit";

/// The server ends the session of a frozen process or a failed host after 30 s. PostgreSQL 13 has only the keepalives.
const LIMIT_SESSION: &str = "SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES ('idle_session_timeout', '30s'), \
    ('tcp_keepalives_idle', '15'), ('tcp_keepalives_interval', '5'), ('tcp_keepalives_count', '3')) AS wanted (name, value) USING (name)";

/// How often a ping keeps the session open, and shows that the server has gone.
const PING_INTERVAL: Duration = Duration::from_secs(10);

const FIRST_RECONNECT: Duration = Duration::from_millis(250);

/// A subscriber that falls further behind is told that it has missed some.
const BUFFERED_NOTIFICATIONS: usize = 256;

/// A notification's payload, or `None` if some may have been missed.
pub(super) type Notification = Option<Arc<str>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Disconnected,
    Listening,
    Pooled,
}

/// The listener of a store or a broker. It is started on demand, and ends with its last user.
#[derive(Default)]
pub(crate) struct SharedListener(Mutex<Weak<Listener>>);

impl SharedListener {
    pub(crate) fn get(&self, pool: &PgPool) -> Arc<Listener> {
        let mut shared = self.0.lock();
        let running = shared.upgrade().filter(|listener| !listener.task.is_finished());
        let listener = running.unwrap_or_else(|| Arc::new(Listener::spawn(pool.clone())));
        *shared = Arc::downgrade(&listener);
        listener
    }
}

pub(crate) struct Listener {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

struct Shared {
    status: watch::Sender<Status>,
    locks: watch::Sender<Vec<Lock>>,
    notifications: broadcast::Sender<Notification>,
}

struct Lock {
    /// An expression.
    key: String,
    state: watch::Sender<LockState>,
}

/// Keeps a shared advisory lock, which is taken in the background and again after each reconnection.
pub(crate) struct LockGuard {
    listener: Arc<Listener>,
    state: watch::Sender<LockState>,
}

impl Listener {
    fn spawn(pool: PgPool) -> Self {
        let shared = Arc::new(Shared {
            status: watch::Sender::new(Status::Disconnected),
            locks: watch::Sender::default(),
            notifications: broadcast::Sender::new(BUFFERED_NOTIFICATIONS),
        });
        // Also runs if the task's runtime shuts down.
        let running = scopeguard::guard(Arc::clone(&shared), |shared| shared.set(Status::Disconnected));
        let task = tokio::spawn(async move {
            // It fails only when the pool is closed.
            let _ = pool.close_event().do_until(running.run(&pool)).await;
        });
        Self { shared, task }
    }

    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.shared.status.subscribe()
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<Notification> {
        self.shared.notifications.subscribe()
    }

    /// `key` is an expression.
    pub(crate) fn hold(self: &Arc<Self>, key: String) -> LockGuard {
        let state = watch::Sender::new(LockState::Pending);
        self.shared.locks.send_modify(|locks| locks.push(Lock { key, state: state.clone() }));
        LockGuard { listener: Arc::clone(self), state }
    }

    pub(crate) fn liveness_lock(self: &Arc<Self>, id: LockId) -> LivenessLock {
        let guard = self.hold(key_of(id));
        LivenessLock::new(id, guard.state.subscribe(), guard)
    }
}

/// A condition. The holder's lock is shared, so that a connection which the server has yet to end cannot block its successor.
pub(super) fn is_free(id: LockId) -> String {
    format!("pg_try_advisory_xact_lock({})", key_of(id))
}

fn key_of(id: LockId) -> String {
    format!("'{}'::bigint", id.0)
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.listener
            .shared
            .locks
            .send_modify(|locks| locks.retain(|lock| !lock.state.same_channel(&self.state)));
    }
}

impl Shared {
    /// Sets a status in which no lock is held.
    fn set(&self, status: Status) {
        self.status.send_replace(status);
        let state = if status == Status::Pooled { LockState::Unsupported } else { LockState::Lost };
        for lock in &*self.locks.borrow() {
            lock.state.send_replace(state);
        }
    }

    async fn run(&self, pool: &PgPool) {
        let mut failures = 0;
        loop {
            match self.listen(pool).await {
                Ok(Status::Pooled) => break,
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "failed to listen for notifications; polling meanwhile")
                }
            }
            failures = if *self.status.borrow() == Status::Listening { 0 } else { failures + 1 };
            self.set(Status::Disconnected);
            sleep(delay(failures, FIRST_RECONNECT, MAX_RECONNECT_DELAY)).await;
        }
        tracing::debug!("a connection pooler passes on no notifications; relying on polls");
        let mut locks = self.locks.subscribe();
        loop {
            self.set(Status::Pooled);
            // The sender is a field of `self`.
            let _ = locks.changed().await;
        }
    }

    /// Returns the next status.
    async fn listen(&self, pool: &PgPool) -> Result<Status, sqlx::Error> {
        let server = pool.connect_options();
        let own_pool = PgPoolOptions::new().max_connections(1).max_lifetime(None).idle_timeout(None);
        let own_pool = own_pool.acquire_timeout(TIMEOUT);
        let own_pool = own_pool.connect_lazy_with(PgConnectOptions::clone(&server));
        let mut listener = PgListener::connect_with(&own_pool).await?;
        listener.eager_reconnect(false);
        if !with_timeout(TIMEOUT, pooler::is_dedicated(listener.acquire().await?, &server)).await? {
            return Ok(Status::Pooled);
        }
        with_timeout(TIMEOUT, sqlx::raw_sql(LIMIT_SESSION).execute(&mut listener)).await?;
        with_timeout(TIMEOUT, listener.listen(CHANNEL)).await?;
        self.status.send_replace(Status::Listening);
        self.pass_on(None);
        let mut locks = self.locks.subscribe();
        locks.mark_changed();
        let mut held = BTreeSet::new();
        let mut ping_at = Instant::now() + PING_INTERVAL;
        // The pool may move to another host after a failover.
        while address(&pool.connect_options()) == address(&server) {
            let event = {
                let changed = pin!(locks.changed());
                let received = pin!(timeout_at(ping_at, listener.try_recv()));
                match select(changed, received).await {
                    Either::Left(_) => None,
                    Either::Right((received, _)) => Some(received),
                }
            };
            match event {
                None => self.update_locks(&mut listener, &mut held).await?,
                Some(Ok(received)) => match received? {
                    Some(notification) => self.pass_on(Some(notification.payload().into())),
                    None => break,
                },
                Some(Err(_elapsed)) => {}
            }
            if Instant::now() >= ping_at {
                with_timeout(TIMEOUT, listener.acquire().await?.ping()).await?;
                ping_at = Instant::now() + PING_INTERVAL;
            }
        }
        Ok(Status::Disconnected)
    }

    fn pass_on(&self, notification: Notification) {
        // It fails while there is no subscriber.
        let _ = self.notifications.send(notification);
    }

    async fn update_locks(
        &self,
        listener: &mut PgListener,
        held: &mut BTreeSet<String>,
    ) -> Result<(), sqlx::Error> {
        let wanted: BTreeSet<String> = self.locks.borrow().iter().map(|lock| lock.key.clone()).collect();
        let new = wanted.difference(held).map(|key| format!("SELECT pg_advisory_lock_shared({key});"));
        let old = held.difference(&wanted).map(|key| format!("SELECT pg_advisory_unlock_shared({key});"));
        let sql: String = new.chain(old).collect();
        if !sql.is_empty() {
            // `pg_stat_activity` shows a connection's last query, and so keeps showing operators which one this is.
            let sql = format!("LISTEN {CHANNEL}; {sql}");
            with_timeout(TIMEOUT, sqlx::raw_sql(AssertSqlSafe(sql)).execute(listener)).await?;
        }
        *held = wanted;
        for lock in self.locks.borrow().iter().filter(|lock| held.contains(&lock.key)) {
            lock.state.send_modify(|state| *state = state.taken());
        }
        Ok(())
    }
}
