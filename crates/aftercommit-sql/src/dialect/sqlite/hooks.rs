//! Commit and rollback hooks that guard the store's transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::sqlite::SqliteConnection;

/// A handler can end the transaction with a raw COMMIT or ROLLBACK, or through a constraint or trigger that rolls back.
/// Its later writes would then autocommit although the message is not recorded as handled. The hooks block every commit
/// that the store has not armed, and record every rollback.
#[derive(Clone, Debug, Default)]
pub(super) struct Hooks {
    armed: Arc<AtomicBool>,
    rolled_back: Arc<AtomicBool>,
}

impl Hooks {
    pub(super) async fn install(conn: &mut SqliteConnection) -> Result<Self, sqlx::Error> {
        let hooks = Self::default();
        let armed = Arc::clone(&hooks.armed);
        let rolled_back = Arc::clone(&hooks.rolled_back);
        let mut handle = conn.lock_handle().await?;
        handle.set_commit_hook(move || armed.load(Ordering::SeqCst));
        handle.set_rollback_hook(move || rolled_back.store(true, Ordering::SeqCst));
        Ok(hooks)
    }

    /// Call before BEGIN.
    pub(super) fn reset(&self) {
        self.armed.store(false, Ordering::SeqCst);
        self.rolled_back.store(false, Ordering::SeqCst);
    }

    /// Allows commits until [`disarm`](Self::disarm).
    pub(super) fn arm(&self) {
        self.armed.store(true, Ordering::SeqCst);
    }

    pub(super) fn disarm(&self) {
        self.armed.store(false, Ordering::SeqCst);
    }

    /// Whether the transaction that began after the last [`reset`](Self::reset) was rolled back.
    pub(super) fn has_rolled_back(&self) -> bool {
        self.rolled_back.load(Ordering::SeqCst)
    }
}
