//! Sessions shared by lanes that outnumber the pool's connections: in lease mode, or with many subscriptions.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::environment;
use crate::store::Session;

/// How long an unused session is kept. Dropping one that has run a handler closes its connection, which is too expensive to do
/// for every message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// One lane's access to the shared sessions.
pub(crate) struct Sessions<T> {
    permits: Arc<Semaphore>,
    /// Lanes queue here, so that only one waits for a permit and an urgent lane can pass the others.
    queue: Arc<tokio::sync::Mutex<()>>,
    /// The most recently used last, so that surplus sessions time out.
    idle: Arc<Mutex<Vec<(Instant, T)>>>,
    permit: Option<OwnedSemaphorePermit>,
    is_reused: bool,
}

impl<T: Session + 'static> Sessions<T> {
    pub(crate) fn new(max: usize) -> Self {
        let idle: Arc<Mutex<Vec<(Instant, T)>>> = Arc::default();
        let weak = Arc::downgrade(&idle);
        environment::spawn(async move {
            loop {
                tokio::time::sleep(IDLE_TIMEOUT / 4).await;
                let Some(idle) = weak.upgrade() else { return };
                lock(&idle).retain(|(since, _)| since.elapsed() < IDLE_TIMEOUT);
            }
        });
        let permits = Arc::new(Semaphore::new(max.clamp(1, Semaphore::MAX_PERMITS)));
        Self { permits, queue: Arc::default(), idle, permit: None, is_reused: false }
    }

    pub(crate) fn for_lane(&self) -> Self {
        Self {
            permits: Arc::clone(&self.permits),
            queue: Arc::clone(&self.queue),
            idle: Arc::clone(&self.idle),
            permit: None,
            is_reused: false,
        }
    }

    /// Reserves a session for [`take`](Self::take), ahead of the lanes that are waiting.
    ///
    /// Cancel safe.
    pub(crate) async fn reserve_first(&mut self) {
        if self.permit.is_none() {
            self.permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        }
    }

    /// Waits until the lane may have a session. Returns an idle one, or `None` if the lane is to open one.
    ///
    /// Cancel safe.
    pub(crate) async fn take(&mut self) -> Option<T> {
        if self.permit.is_none() {
            let _first = Arc::clone(&self.queue).lock_owned().await;
            self.reserve_first().await;
        }
        let session = lock(&self.idle).pop().map(|(_, session)| session);
        let session =
            session.filter(|session| session.expires_at().is_none_or(|at| Instant::now().into_std() < at));
        self.is_reused = session.is_some();
        session
    }

    /// Lets the next lane have a session. One that this lane opened is kept only with `keep_new`.
    pub(crate) fn put(&mut self, session: Option<T>, keep_new: bool) {
        if let Some(session) = session.filter(|_| keep_new || self.is_reused) {
            lock(&self.idle).push((Instant::now(), session));
        }
        self.permit = None;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
