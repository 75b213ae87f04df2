//! Shows other processes which queues this one reads, with a shared advisory lock for each. The locks end with their connection.

use std::time::Duration;

use aftercommit_core::StoreError;
use tokio::time::timeout;

use super::client::{Client, text};
use super::error::unless_unmigrated;
use crate::dialect::postgres::listener::{LockGuard, Status};

/// How long the listener may take to find out whether there is a pooler.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Counts as a reader of the queue until the result is dropped. Behind a transaction pooler it takes no lock.
pub(super) fn add(client: &Client, queue: &str) -> LockGuard {
    client.wake_ups.listener().hold(key(client, queue))
}

fn key(client: &Client, queue: &str) -> String {
    client.lock_key(&text(&format!("reader {queue}")))
}

/// Returns `None` if no lock is held and this handle uses a pooler, because the readers then probably do too.
pub(super) async fn exist(client: &Client, queue: &str) -> Result<Option<bool>, StoreError> {
    let sql = format!(
        "SELECT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1 \
             AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
             AND ((classid::bigint << 32) | objid::bigint) = {}) \
         FROM aftercommit_queue_queues WHERE name = {}",
        key(client, queue),
        text(queue)
    );
    let mut rows: Vec<(bool,)> = unless_unmigrated(client.read("looking for a queue's readers", &sql).await)?;
    let Some((is_locked,)) = rows.pop() else { return Ok(Some(false)) };
    if is_locked {
        return Ok(Some(true));
    }
    let listener = client.wake_ups.listener();
    let mut status = listener.status();
    let connected = timeout(CONNECT_TIMEOUT, status.wait_for(|status| *status != Status::Disconnected)).await;
    let is_direct = matches!(connected, Ok(Ok(status)) if *status == Status::Listening);
    Ok(is_direct.then_some(false))
}
