//! Tells a process that has ended from one that is slow, so that its leases need not expire.
//!
//! A process holds a lock that ends with it, and records the lock's id with its leases. It records none while it lacks the lock, as
//! behind a transaction pooler. A frozen process keeps its lock, so its leases expire as usual.

use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::StoreError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::executor::Database;

/// How long the first lease waits for the lock.
const FIRST_ATTEMPT: Duration = Duration::from_secs(1);

/// The longest backoff of a holder that has lost its connection.
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(2);

/// A restart of the database frees every lock. A process that has lost its own gives the others this long to take theirs again.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);

/// The first half of a UUID of version 8. A random UUID has version 4, so a token shows whether it begins with a lock's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LockId(pub(crate) i64);

impl LockId {
    pub(crate) fn random() -> Self {
        let (random, _) = uuid::Uuid::new_v4().as_u64_pair();
        Self((random & !0xf000 | 0x8000).cast_signed())
    }

    pub(crate) fn parse(digits: &str) -> Option<Self> {
        u64::from_str_radix(digits, 16).ok().map(|id| Self(id.cast_signed()))
    }
}

impl std::fmt::Display for LockId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "each database uses only some of the states")]
pub(crate) enum LockState {
    /// The first attempt has not ended.
    Pending,
    Held,
    /// Its connection has ended, or could not be opened.
    Lost,
    /// It was lost, and has been held since this time.
    HeldAgain(Instant),
    /// The process cannot have one, but can test those of others.
    Unsupported,
}

impl LockState {
    /// The state after the lock was taken.
    #[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
    pub(crate) fn taken(self) -> Self {
        match self {
            Self::Pending => Self::Held,
            Self::Held | Self::HeldAgain(_) => self,
            Self::Lost | Self::Unsupported => Self::HeldAgain(Instant::now()),
        }
    }
}

/// A lock that is held until it is dropped or its process ends.
pub(crate) struct LivenessLock {
    id: LockId,
    state: watch::Receiver<LockState>,
    _holder: Box<dyn Send + Sync>,
}

impl LivenessLock {
    /// Dropping `holder` releases the lock.
    pub(crate) fn new(
        id: LockId,
        state: watch::Receiver<LockState>,
        holder: impl Send + Sync + 'static,
    ) -> Self {
        Self { id, state, _holder: Box::new(holder) }
    }

    /// Waits briefly for the first attempt. Cancel safe.
    pub(crate) async fn wait_for_attempt(&self) {
        let mut state = self.state.clone();
        // Without the lock, leases only take longer to be taken over.
        let _ = timeout(FIRST_ATTEMPT, state.wait_for(|state| *state != LockState::Pending)).await;
    }

    /// Returns the id, if the lock is held.
    pub(crate) fn held(&self) -> Option<LockId> {
        let is_held = matches!(*self.state.borrow(), LockState::Held | LockState::HeldAgain(_));
        (is_held && !self.has_ended()).then_some(self.id)
    }

    /// Whether another's free lock shows that its process has ended.
    pub(crate) fn may_take_over(&self) -> bool {
        match *self.state.borrow() {
            LockState::Held | LockState::Unsupported => true,
            LockState::HeldAgain(since) => since.elapsed() >= RECONNECT_GRACE,
            LockState::Pending | LockState::Lost => false,
        }
    }

    /// Whether the runtime that held it has shut down.
    fn has_ended(&self) -> bool {
        self.state.has_changed().is_err()
    }
}

/// The lock of a store, which ends with the last [`Liveness`] that uses it.
#[derive(Default)]
pub(crate) struct SharedLock(Mutex<Weak<LivenessLock>>);

/// A relay's or a consumer's use of its store's lock. The first call takes the lock.
#[derive(Default)]
pub(crate) struct Liveness(Mutex<Option<Arc<LivenessLock>>>);

impl Liveness {
    async fn lock(&self, db: &dyn Database) -> Arc<LivenessLock> {
        let (lock, is_new) = {
            let mut shared = db.sharing().liveness.0.lock();
            let existing = shared.upgrade().filter(|lock| !lock.has_ended());
            let lock = existing.unwrap_or_else(|| Arc::new(db.liveness_lock(LockId::random())));
            *shared = Arc::downgrade(&lock);
            let earlier = self.0.lock().replace(Arc::clone(&lock));
            (lock, earlier.is_none())
        };
        if is_new {
            lock.wait_for_attempt().await;
        }
        lock
    }

    /// The id to record with a lease.
    pub(crate) async fn own(&self, db: &dyn Database) -> Option<LockId> {
        self.lock(db).await.held()
    }

    /// Returns those of the locks whose process has ended.
    pub(crate) async fn ended(
        &self,
        db: &dyn Database,
        mut ids: Vec<LockId>,
    ) -> Result<Vec<LockId>, StoreError> {
        if ids.is_empty() {
            return Ok(ids);
        }
        let lock = self.lock(db).await;
        ids.retain(|id| *id != lock.id);
        if ids.is_empty() || !lock.may_take_over() {
            return Ok(Vec::new());
        }
        ids.extend(lock.held());
        let free = db.free_locks(&ids).await?;
        // A proxy may send the locks and this query to different servers.
        let sees_locks = !free.contains(&lock.id);
        Ok(if sees_locks { free } else { Vec::new() })
    }
}

/// [`Database::free_locks`] for a server. `is_free` returns the condition for one lock.
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) async fn select_free(
    db: &dyn Database,
    ids: &[LockId],
    is_free: fn(LockId) -> String,
) -> Result<Vec<LockId>, StoreError> {
    let sql = format!("SELECT {}", crate::executor::list(ids.iter().copied().map(is_free)));
    let rows = db.select_unguarded("testing the locks of other processes", &sql).await?;
    let is_free = |column: usize| rows.iter().any(|row| row.is_true(column));
    Ok(ids.iter().enumerate().filter(|(column, _)| is_free(*column)).map(|(_, id)| *id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_has_version_8_and_survives_its_text_form() {
        let id = LockId::random();
        assert_eq!(id.to_string().as_bytes()[12], b'8');
        assert_eq!(LockId::parse(&id.to_string()), Some(id));
    }

    #[test]
    fn process_that_has_lost_its_lock_lets_the_others_reconnect() {
        let lock = |state| LivenessLock::new(LockId(1), watch::channel(state).1, ());
        assert!(lock(LockState::Held).may_take_over());
        assert!(!lock(LockState::Lost).may_take_over());
        assert!(!lock(LockState::HeldAgain(Instant::now())).may_take_over());
        assert!(lock(LockState::HeldAgain(Instant::now() - RECONNECT_GRACE)).may_take_over());
    }
}
