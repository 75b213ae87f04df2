//! Wakes other processes with NOTIFY. It needs only a pool, so it serves any table that is polled.
//!
//! A transaction that notifies holds a lock of the whole server until its commit is flushed, so such commits run one at a time.
//! A notification is therefore a statement of its own, which is not flushed because it writes nothing. It is only a hint, and can be lost.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::backoff::delay;
use parking_lot::Mutex;
use sqlx::postgres::{PgConnectOptions, PgListener, PgPool, PgPoolOptions};
use sqlx::{Acquire as _, AssertSqlSafe};
use tokio::time::{Instant, sleep, timeout_at};

use super::driver::with_timeout;
use super::pooler;
use super::prepared::Literal;
use super::servers::{TIMEOUT, address};
use super::store::closed_on_drop;

/// The payload is `table` or `schema.table`. A second line may name the sender, and a third its [`Subjects`].
const CHANNEL: &str = "aftercommit";

/// By default, the least time between two notifications. A woken relay polls quickly for longer than this.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);

/// How often a listener checks its connection, which would otherwise not notice that the server has gone.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

const FIRST_RECONNECT: Duration = Duration::from_millis(250);

/// The parts of a table that have changed, one bit for each.
pub(crate) type Subjects = u64;

pub(super) const WHOLE_TABLE: Subjects = Subjects::MAX;

/// Sends and receives the notifications about one table. For aftercommit's own crates; exempt from semver.
#[derive(Debug)]
#[non_exhaustive]
pub struct PgNotifier {
    table: String,
    qualified: String,
    /// The start of this notifier's own payloads.
    payload: String,
    batch_interval: Duration,
    /// `Some` while a task sends notifications, with the subjects of the next one.
    sending: Arc<Mutex<Option<Subjects>>>,
}

impl PgNotifier {
    /// The names are not quoted.
    #[must_use]
    pub fn new(schema: &str, table: &str) -> Self {
        let qualified = format!("{schema}.{table}");
        let payload = format!("{qualified}\n{:x}", RandomState::new().hash_one(()));
        Self {
            table: table.to_owned(),
            qualified,
            payload,
            batch_interval: BATCH_INTERVAL,
            sending: Arc::default(),
        }
    }

    #[cfg(feature = "pgqueue")]
    pub(crate) fn with_batch_interval(self, batch_interval: Duration) -> Self {
        Self { batch_interval, ..self }
    }

    /// Sends a notification in the background: at once, or together with others when the batch interval ends.
    pub(crate) fn notify(&self, pool: &PgPool, subjects: Subjects) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let is_sending = {
            let mut sending = self.sending.lock();
            let wanted = sending.unwrap_or_default() | subjects;
            sending.replace(wanted).is_some()
        };
        if is_sending {
            return;
        }
        let pool = pool.clone();
        let payload = self.payload.clone();
        let batch_interval = self.batch_interval;
        // Also runs if the task's runtime shuts down, so that another runtime can send the next notification.
        let sending = scopeguard::guard(Arc::clone(&self.sending), |sending| *sending.lock() = None);
        runtime.spawn(async move {
            while let Some(subjects) = take_request(&sending) {
                let payload = Literal::text(&format!("{payload}\n{subjects:x}")).into_sql();
                let sql = format!("SELECT pg_notify('{CHANNEL}', {payload})");
                if let Err(error) = with_timeout(TIMEOUT, send(&pool, &sql)).await {
                    tracing::debug!(%error, "failed to send a notification; other processes rely on their polls");
                }
                sleep(batch_interval).await;
            }
            scopeguard::ScopeGuard::into_inner(sending);
        });
    }

    /// Calls `wake` for the notifications of others, and whenever one may have been missed. It has a connection of its own to the
    /// pool's server. It returns only if that leads to a connection pooler, which would pass the notifications to other clients.
    ///
    /// # Cancel safety
    /// Cancel safe: dropping the future closes the connection.
    pub async fn listen(&self, pool: &PgPool, wake: &(dyn Fn(Subjects) + Sync)) {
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

    async fn listen_once(
        &self,
        pool: &PgPool,
        wake: &(dyn Fn(Subjects) + Sync),
    ) -> Result<Ended, sqlx::Error> {
        let server = pool.connect_options();
        let own_pool = PgPoolOptions::new().max_connections(1).max_lifetime(None).idle_timeout(None);
        let own_pool = own_pool.acquire_timeout(TIMEOUT).connect_lazy_with(PgConnectOptions::clone(&server));
        let mut listener = PgListener::connect_with(&own_pool).await?;
        listener.eager_reconnect(false);
        if !with_timeout(TIMEOUT, pooler::is_dedicated(listener.acquire().await?, &server)).await? {
            return Ok(Ended::Pooled);
        }
        with_timeout(TIMEOUT, listener.listen(CHANNEL)).await?;
        wake(WHOLE_TABLE);
        // The pool may move to another host after a failover.
        while address(&pool.connect_options()) == address(&server) {
            let check_at = Instant::now() + CHECK_INTERVAL;
            while let Ok(received) = timeout_at(check_at, listener.try_recv()).await {
                let Some(notification) = received? else { return Ok(Ended::Disconnected) };
                if let Some(subjects) = self.subjects_of(notification.payload()) {
                    wake(subjects);
                }
            }
            with_timeout(TIMEOUT, sqlx::raw_sql("SELECT").execute(&mut listener)).await?;
        }
        Ok(Ended::Disconnected)
    }

    /// Returns `None` for this notifier's own notifications, and for those about other tables.
    fn subjects_of(&self, payload: &str) -> Option<Subjects> {
        let table = payload.lines().next()?;
        let is_for_us =
            !payload.starts_with(&self.payload) && (table == self.table || table == self.qualified);
        let subjects = payload.lines().nth(2).and_then(|line| Subjects::from_str_radix(line, 16).ok());
        is_for_us.then(|| subjects.unwrap_or(WHOLE_TABLE))
    }
}

enum Ended {
    Pooled,
    Disconnected,
}

/// Returns the subjects of the next notification. Without any, the task ends.
fn take_request(sending: &Mutex<Option<Subjects>>) -> Option<Subjects> {
    let mut sending = sending.lock();
    let wanted = sending.filter(|subjects| *subjects != 0);
    *sending = wanted.map(|_| 0);
    wanted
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
            assert_eq!(notifier.subjects_of(payload), Some(WHOLE_TABLE), "{payload}");
        }
        assert_eq!(notifier.subjects_of(&format!("{}\n1f", other.payload)), Some(31));
        for payload in ["", "mail.outbox_events", "shop.old_outbox_events", &notifier.payload] {
            assert_eq!(notifier.subjects_of(payload), None, "{payload}");
        }
    }
}
