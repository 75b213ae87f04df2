//! Keeps relays and background statements from taking the pool's last connection.
//!
//! Handlers leave [two connections](crate::server::max_sessions). The store's own statements take turns on one of them, and run
//! concurrently only while the other stays free for the application.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxFuture, StoreError};
use sqlx::{Database, Pool};
use tokio::sync::{Mutex, OwnedMutexGuard};

/// A statement then runs out of turn, so that one that is blocked cannot stop heartbeats and relays.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Held for as long as the connection.
pub(crate) type Turn = OwnedMutexGuard<()>;

#[derive(Default)]
pub(crate) struct Turns {
    queue: Arc<Mutex<()>>,
    /// Has a clone for each connection that is being acquired, which the pool may still count as free.
    acquiring: Arc<()>,
}

impl Turns {
    /// Runs `acquire` when the statement may have a connection. Cancel safe.
    pub(crate) async fn acquire<T>(
        &self,
        pool: &Pool<impl Database>,
        acquire: BoxFuture<'_, Result<T, StoreError>>,
    ) -> Result<(T, Option<Turn>), StoreError> {
        let mut turn = Arc::clone(&self.queue).try_lock_owned().ok();
        let free =
            pool.options().get_max_connections().saturating_sub(pool.size()) as usize + pool.num_idle();
        if turn.is_none() && free <= Arc::strong_count(&self.acquiring) {
            turn = tokio::time::timeout(MAX_WAIT, Arc::clone(&self.queue).lock_owned()).await.ok();
        }
        let _acquiring = Arc::clone(&self.acquiring);
        Ok((acquire.await?, turn))
    }
}
