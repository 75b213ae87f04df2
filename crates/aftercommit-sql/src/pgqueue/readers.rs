//! Shows other processes which queues this one reads, with a shared advisory lock for each. The locks end with their connection.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::backoff::delay;
use aftercommit_core::driver::{chain, inert};
use parking_lot::Mutex;
use sqlx::AssertSqlSafe;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::client::{Client, text};
use super::error::{self, unless_unmigrated};
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::servers::address;

/// The server ends the session of a frozen process or a failed host after 30 s. PostgreSQL 13 has only the keepalives.
const LIMIT_SESSION: &str = "SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES ('idle_session_timeout', '30s'), \
    ('tcp_keepalives_idle', '15'), ('tcp_keepalives_interval', '5'), ('tcp_keepalives_count', '3')) AS wanted (name, value) USING (name)";

/// How often a statement keeps the session open, and shows that it has ended.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

const FIRST_RECONNECT: Duration = Duration::from_millis(250);

/// The open sources of one broker handle.
#[derive(Default)]
pub(super) struct Readers(Mutex<Weak<Session>>);

/// It ends with the last source.
struct Session {
    /// One entry for each source.
    queues: watch::Sender<Vec<String>>,
    task: JoinHandle<()>,
}

/// Counts as a reader of its queue until it is dropped.
pub(super) struct Reader {
    session: Arc<Session>,
    queue: String,
}

impl Readers {
    /// The lock is taken in the background.
    pub(super) fn add(&self, client: &Arc<Client>, queue: &str) -> Reader {
        let mut shared = self.0.lock();
        let session = shared.upgrade().unwrap_or_else(|| {
            let (queues, receiver) = watch::channel(Vec::new());
            Arc::new(Session { queues, task: tokio::spawn(run(Arc::clone(client), receiver)) })
        });
        *shared = Arc::downgrade(&session);
        session.queues.send_modify(|queues| queues.push(queue.to_owned()));
        Reader { session, queue: queue.to_owned() }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.session.queues.send_modify(|queues| {
            if let Some(index) = queues.iter().position(|queue| *queue == self.queue) {
                queues.swap_remove(index);
            }
        });
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Behind a transaction pooler it takes no lock, which would stay on one of the pooler's connections.
async fn run(client: Arc<Client>, mut queues: watch::Receiver<Vec<String>>) {
    let mut failures = 0;
    while !client.wake_ups.is_pooled().await {
        let started = Instant::now();
        if let Err(error) = hold_locks(&client, &mut queues).await {
            tracing::debug!(error = %inert(chain(&error)), "failed to hold the locks that show a queue's readers");
        }
        failures = if started.elapsed() > CHECK_INTERVAL { 0 } else { failures + 1 };
        sleep(delay(failures, FIRST_RECONNECT, CHECK_INTERVAL)).await;
    }
}

/// Returns when the pool has moved to another host.
async fn hold_locks(client: &Client, queues: &mut watch::Receiver<Vec<String>>) -> Result<(), StoreError> {
    // Detached, so that it occupies no place in the pool and never returns there with its locks.
    let mut conn = client.connections.acquire().await?.detach();
    let current_host = || address(&client.connections.pool().connect_options());
    let host = current_host();
    let mut held = BTreeSet::new();
    let mut calls = vec![LIMIT_SESSION.to_owned()];
    while current_host() == host {
        let wanted: BTreeSet<_> = queues.borrow_and_update().iter().map(|queue| key(client, queue)).collect();
        calls.extend(wanted.difference(&held).map(|key| format!("SELECT pg_advisory_lock_shared({key})")));
        calls.extend(held.difference(&wanted).map(|key| format!("SELECT pg_advisory_unlock_shared({key})")));
        let query = sqlx::raw_sql(AssertSqlSafe(calls.join("; "))).execute(&mut conn);
        with_timeout(client.connections.options().response_timeout(), query)
            .await
            .map_err(|source| error::of_statement("locking a queue for its reader", source))?;
        held = wanted;
        calls = vec!["SELECT".to_owned()];
        if let Ok(Err(_closed)) = timeout(CHECK_INTERVAL, queues.changed()).await {
            break;
        }
    }
    Ok(())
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
    let is_pooled = timeout(CHECK_INTERVAL, client.wake_ups.is_pooled()).await.unwrap_or(true);
    Ok((!is_pooled).then_some(false))
}
