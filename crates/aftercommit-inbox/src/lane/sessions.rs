//! Lends a store's sessions to the lanes of all its consumers and deduplicators, in the order of their requests.

use std::any::TypeId;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use crate::environment;
use crate::store::erased::{AnySession, AnyStore};

/// How long an unused session is kept. Dropping one that has run a handler closes its connection, which is too expensive to do
/// for every message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for the last session in use, which serves sparse traffic.
const LAST_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

struct Budget {
    /// A store that wraps another may have the same state, but cannot use its sessions.
    session_type: TypeId,
    max: usize,
    permits: Arc<Semaphore>,
    /// Lanes queue here, so that only one waits for a permit and an urgent lane can pass the others.
    queue: tokio::sync::Mutex<()>,
    /// Has a clone for each lane that waits for a permit.
    waiting: Arc<()>,
    /// With their deadlines, the most recently used last, so that surplus sessions time out. `Some` while [`close_idle`] runs.
    idle: Mutex<Option<Vec<(Instant, Box<dyn AnySession>)>>>,
}

/// One lane's access to the shared sessions.
pub(crate) struct Sessions {
    budget: Arc<Budget>,
    keeps_last: bool,
    permit: Option<OwnedSemaphorePermit>,
    is_reused: bool,
}

impl Sessions {
    /// `keeps_last` enables [`LAST_IDLE_TIMEOUT`].
    pub(crate) fn new(store: &dyn AnyStore, keeps_last: bool) -> Self {
        let state = store.shared_state();
        let max = store.max_sessions().clamp(1, Semaphore::MAX_PERMITS);
        let mut shared = state.budget.lock();
        let session_type = store.session_type();
        let existing = shared.as_ref().and_then(|it| it.upgrade()?.downcast::<Budget>().ok());
        let budget = existing.filter(|it| it.session_type == session_type).unwrap_or_else(|| {
            Arc::new(Budget {
                session_type,
                max,
                permits: Arc::new(Semaphore::new(max)),
                queue: tokio::sync::Mutex::default(),
                waiting: Arc::default(),
                idle: Mutex::default(),
            })
        });
        *shared = Some(Arc::<Budget>::downgrade(&budget));
        Self { budget, keeps_last, permit: None, is_reused: false }
    }

    pub(crate) fn for_lane(&self) -> Self {
        Self { budget: Arc::clone(&self.budget), permit: None, is_reused: false, ..*self }
    }

    /// Whether another lane is waiting for a session.
    pub(crate) fn is_contended(&self) -> bool {
        self.budget.permits.available_permits() == 0 && Arc::strong_count(&self.budget.waiting) > 1
    }

    /// Reserves a session for [`take`](Self::take), ahead of the lanes that are waiting. Cancel safe.
    pub(crate) async fn reserve_first(&mut self) {
        if self.permit.is_none() {
            let _waiting = Arc::clone(&self.budget.waiting);
            self.permit = Arc::clone(&self.budget.permits).acquire_owned().await.ok();
        }
    }

    /// Waits until the lane may have a session. Returns an idle one, or `None` if the lane is to open one. Cancel safe.
    pub(crate) async fn take(&mut self) -> Option<Box<dyn AnySession>> {
        let budget = Arc::clone(&self.budget);
        if self.permit.is_none() {
            let _first = budget.queue.lock().await;
            self.reserve_first().await;
        } else if std::mem::take(&mut self.is_reused) {
            // The lane has lost its session, and the idle ones may be broken too.
            return None;
        }
        let idle = budget.idle.lock().as_mut()?.pop().filter(|(deadline, _)| Instant::now() < *deadline);
        self.is_reused = idle.is_some();
        idle.map(|(_, session)| session)
    }

    /// Lets the next lane have a session. One that this lane opened is kept only with `keep_new`.
    pub(crate) fn put(&mut self, session: Option<Box<dyn AnySession>>, keep_new: bool) {
        let mut idle = self.budget.idle.lock();
        if let Some(session) = session.filter(|_| keep_new || self.is_reused) {
            let is_last = self.keeps_last && self.budget.permits.available_permits() + 1 == self.budget.max;
            let deadline = Instant::now() + if is_last { LAST_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
            let deadline = session.expires_at().map_or(deadline, |at| deadline.min(at.into()));
            if idle.is_none() {
                environment::spawn(close_idle(Arc::downgrade(&self.budget)));
            }
            idle.get_or_insert_default().push((deadline, session));
        } else if self.is_reused {
            // A lost session, as in `take`.
            idle.iter_mut().for_each(Vec::clear);
        }
        self.permit = None;
        self.is_reused = false;
    }
}

/// Runs until no session is idle.
async fn close_idle(budget: Weak<Budget>) {
    loop {
        sleep(IDLE_TIMEOUT).await;
        let Some(budget) = budget.upgrade() else { return };
        let mut idle = budget.idle.lock();
        idle.get_or_insert_default().retain(|(deadline, _)| Instant::now() < *deadline);
        if idle.take_if(|idle| idle.is_empty()).is_some() {
            return;
        }
    }
}
