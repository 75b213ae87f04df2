//! Wakes other processes with NOTIFY. It needs only a pool, so it serves any table that is polled.
//!
//! A transaction that notifies holds a lock of the whole server until its commit is flushed, so such commits run one at a time.
//! A notification is therefore a statement of its own, which is not flushed because it writes nothing. It is only a hint, and can be lost.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_core::backoff::delay;
use sqlx::postgres::{PgConnectOptions, PgListener, PgPool, PgPoolOptions};
use sqlx::{Acquire as _, AssertSqlSafe};
use tokio::time::{Instant, sleep, timeout_at};

use super::driver::with_timeout;
use super::pooler;
use super::prepared::Literal;
use super::servers::{TIMEOUT, address};
use super::store::closed_on_drop;
use crate::sharing::lock;

/// The payload is `table` or `schema.table`. A second line may name the sender.
const CHANNEL: &str = "aftercommit";

/// The least time between two notifications. A woken relay polls quickly for longer than this.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);

/// How often a listener checks its connection, which would otherwise not notice that the server has gone.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

const FIRST_RECONNECT: Duration = Duration::from_millis(250);

/// Sends and receives the notifications about one table. For aftercommit's own crates; exempt from semver.
#[derive(Debug)]
#[non_exhaustive]
pub struct PgNotifier {
    table: String,
    qualified: String,
    /// The payload of this notifier's own notifications.
    payload: String,
    /// `Some` while a task sends notifications, with whether another one is wanted.
    sending: Arc<Mutex<Option<bool>>>,
}

impl PgNotifier {
    /// The names are not quoted.
    #[must_use]
    pub fn new(schema: &str, table: &str) -> Self {
        let qualified = format!("{schema}.{table}");
        let payload = format!("{qualified}\n{:x}", RandomState::new().hash_one(()));
        Self { table: table.to_owned(), qualified, payload, sending: Arc::default() }
    }

    /// Sends a notification in the background: at once, or together with others when the batch interval ends.
    pub fn notify(&self, pool: &PgPool) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let is_sending = lock(&self.sending).replace(true).is_some();
        if is_sending {
            return;
        }
        let pool = pool.clone();
        let sql = format!("SELECT pg_notify('{CHANNEL}', {})", Literal::text(&self.payload).into_sql());
        // Also runs if the task's runtime shuts down, so that another runtime can send the next notification.
        let sending = scopeguard::guard(Arc::clone(&self.sending), |sending| *lock(&sending) = None);
        runtime.spawn(async move {
            while take_request(&sending) {
                if let Err(error) = with_timeout(TIMEOUT, send(&pool, &sql)).await {
                    tracing::debug!(%error, "failed to send a notification; other processes rely on their polls");
                }
                sleep(BATCH_INTERVAL).await;
            }
            scopeguard::ScopeGuard::into_inner(sending);
        });
    }

    /// Calls `wake` for the notifications of others, and whenever one may have been missed. It has a connection of its own to the
    /// pool's server. It returns only if that leads to a connection pooler, which would pass the notifications to other clients.
    ///
    /// # Cancel safety
    /// Cancel safe: dropping the future closes the connection.
    pub async fn listen(&self, pool: &PgPool, wake: &(dyn Fn() + Sync)) {
        let mut failures = 0;
        loop {
            let started = Instant::now();
            match self.listen_once(pool, wake).await {
                Ok(Ended::Pooled) => {
                    return tracing::debug!(
                        "a connection pooler passes on no notifications; relying on polls"
                    );
                }
                Ok(Ended::Disconnected) => {}
                Err(error) => {
                    tracing::debug!(%error, "failed to listen for notifications; polling meanwhile")
                }
            }
            failures = if started.elapsed() > CHECK_INTERVAL { 0 } else { failures + 1 };
            sleep(delay(failures, FIRST_RECONNECT, CHECK_INTERVAL)).await;
        }
    }

    async fn listen_once(&self, pool: &PgPool, wake: &(dyn Fn() + Sync)) -> Result<Ended, sqlx::Error> {
        let server = pool.connect_options();
        let own_pool = PgPoolOptions::new().max_connections(1).max_lifetime(None).idle_timeout(None);
        let own_pool = own_pool.acquire_timeout(TIMEOUT).connect_lazy_with(PgConnectOptions::clone(&server));
        let mut listener = PgListener::connect_with(&own_pool).await?;
        listener.eager_reconnect(false);
        if !with_timeout(TIMEOUT, pooler::is_dedicated(listener.acquire().await?, &server)).await? {
            return Ok(Ended::Pooled);
        }
        with_timeout(TIMEOUT, listener.listen(CHANNEL)).await?;
        wake();
        // The pool may move to another host after a failover.
        while address(&pool.connect_options()) == address(&server) {
            let check_at = Instant::now() + CHECK_INTERVAL;
            while let Ok(received) = timeout_at(check_at, listener.try_recv()).await {
                let Some(notification) = received? else { return Ok(Ended::Disconnected) };
                if self.is_woken_by(notification.payload()) {
                    wake();
                }
            }
            with_timeout(TIMEOUT, sqlx::raw_sql("SELECT").execute(&mut listener)).await?;
        }
        Ok(Ended::Disconnected)
    }

    fn is_woken_by(&self, payload: &str) -> bool {
        let table = payload.lines().next().unwrap_or_default();
        payload != self.payload && (table == self.table || table == self.qualified)
    }
}

enum Ended {
    Pooled,
    Disconnected,
}

/// Returns whether a notification is wanted. If not, the task ends.
fn take_request(sending: &Mutex<Option<bool>>) -> bool {
    let mut sending = lock(sending);
    let is_wanted = *sending == Some(true);
    *sending = is_wanted.then_some(false);
    is_wanted
}

async fn send(pool: &PgPool, sql: &str) -> Result<(), sqlx::Error> {
    let mut conn = closed_on_drop(pool.acquire().await?);
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut **conn).await?;
    drop(scopeguard::ScopeGuard::into_inner(conn));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_others_notifications_about_the_table_wake() {
        let notifier = PgNotifier::new("shop", "outbox_events");
        let other = PgNotifier::new("shop", "outbox_events");
        for payload in ["outbox_events", "shop.outbox_events", &other.payload] {
            assert!(notifier.is_woken_by(payload), "{payload}");
        }
        for payload in ["", "mail.outbox_events", "shop.old_outbox_events", &notifier.payload] {
            assert!(!notifier.is_woken_by(payload), "{payload}");
        }
    }
}
