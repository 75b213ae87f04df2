//! Lets one reader at a time receive dead letters. Nothing else shows that another reader keeps some invisible.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::shared::Shared;
use crate::topology::Admin;

/// The dead letters of a killed reader must be visible again when its lock expires, a minute after the last renewal.
pub(crate) const MAX_INVISIBLE_TIME: Duration = Duration::from_secs(30);
/// How long the broker takes to redeliver a message after its invisible time.
const REDELIVERY: Duration = Duration::from_secs(5);
const RENEWAL: Duration = Duration::from_secs(10);
const BACKOFF: Duration = Duration::from_millis(250);

pub(super) struct ReaderLock {
    is_held: watch::Receiver<bool>,
    task: JoinHandle<()>,
}

impl ReaderLock {
    /// Takes the lock, or starts waiting for it. Returns `None` without access to the brokers.
    pub(super) async fn request(shared: Arc<Shared>, admin: Admin) -> Option<Self> {
        let owner = format!("aftercommit@{}", uuid::Uuid::new_v4().simple());
        let locked = admin.lock(&shared.names.dead, &owner).await;
        let locked = locked.inspect_err(
            |error| tracing::warn!(%error, "failed to lock the dead letters against other readers"),
        );
        let (state, is_held) = watch::channel(locked.ok()?);
        if !*is_held.borrow() {
            tracing::warn!(
                "waiting for another reader of the dead letters; if it was killed, for up to a minute"
            );
        }
        Some(Self { is_held, task: tokio::spawn(hold(shared, admin, owner, state)) })
    }

    pub(super) fn is_held(&self) -> bool {
        *self.is_held.borrow()
    }

    /// Cancel safe.
    pub(super) async fn until_held(&mut self) {
        // The sender outlives this receiver.
        let _ = self.is_held.wait_for(|is_held| *is_held).await;
    }

    pub(super) async fn release(self) {
        drop(self.is_held);
        // The task fails only when the runtime shuts down.
        let _ = self.task.await;
    }
}

async fn hold(shared: Arc<Shared>, admin: Admin, owner: String, state: watch::Sender<bool>) {
    let dead = &shared.names.dead;
    loop {
        let interval = if *state.borrow() { RENEWAL } else { BACKOFF };
        tokio::select! {
            () = state.closed() => break,
            () = sleep(interval) => {}
        }
        match admin.lock(dead, &owner).await {
            Ok(is_held) => _ = state.send_replace(is_held),
            Err(error) => tracing::debug!(%error, "failed to renew the lock on the dead letters"),
        }
    }
    // A source that was dropped has released nothing.
    if !shared.released.is_cancelled() && *state.borrow() {
        sleep(shared.client.config.invisible_time + REDELIVERY).await;
    }
    if let Err(error) = admin.unlock(dead, &owner).await {
        tracing::warn!(%error, "failed to unlock the dead letters; the lock expires within a minute");
    }
}
