//! Wakes other processes with NOTIFY. It serves any table that is polled.
//!
//! A transaction that notifies holds a lock of the whole server until its commit is flushed, so such commits run one at a time.
//! A notification is therefore a statement of its own, which is not flushed because it writes nothing. It is only a hint, and can be lost.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::{chain, inert};
use parking_lot::Mutex;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::sleep;

use super::listener::{CHANNEL, Listener};
use super::prepared::Literal;

/// By default, the least time between two notifications. A woken relay polls quickly for longer than this.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);

/// The parts of a table that have changed, one bit for each.
pub(crate) type Subjects = u64;

pub(super) const WHOLE_TABLE: Subjects = Subjects::MAX;

/// Sends and receives the notifications about one table.
///
/// A payload is `table` or `schema.table`. A second line may name the sender, and a third its [`Subjects`].
pub(crate) struct PgNotifier {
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
    pub(crate) fn new(schema: &str, table: &str) -> Self {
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

    /// Sends a notification in the background: at once, or together with others when the batch interval ends. `send` runs a
    /// statement.
    pub(crate) fn notify<F>(&self, subjects: Subjects, send: impl Fn(String) -> F + Send + 'static)
    where
        F: Future<Output = Result<(), StoreError>> + Send,
    {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let is_sending = {
            let mut sending = self.sending.lock();
            let wanted = sending.unwrap_or_default() | subjects;
            sending.replace(wanted).is_some()
        };
        if is_sending {
            return;
        }
        let payload = self.payload.clone();
        let batch_interval = self.batch_interval;
        // Also runs if the task's runtime shuts down, so that another runtime can send the next notification.
        let sending = scopeguard::guard(Arc::clone(&self.sending), |sending| *sending.lock() = None);
        runtime.spawn(async move {
            while let Some(subjects) = take_request(&sending) {
                let payload = Literal::text(&format!("{payload}\n{subjects:x}")).into_sql();
                let sql = format!("SELECT pg_notify('{CHANNEL}', {payload})");
                if let Err(error) = send(sql).await {
                    tracing::debug!(error = %inert(chain(&error)), "failed to send a notification; other processes rely on their polls");
                }
                sleep(batch_interval).await;
            }
            scopeguard::ScopeGuard::into_inner(sending);
        });
    }

    /// Calls `wake` for the notifications of others, and whenever one may have been missed. It never returns. Cancel safe.
    pub(crate) async fn listen(&self, listener: &Listener, wake: &(dyn Fn(Subjects) + Sync)) {
        let mut notifications = listener.subscribe();
        wake(WHOLE_TABLE);
        loop {
            match notifications.recv().await {
                Ok(Some(payload)) => {
                    if let Some(subjects) = self.subjects_of(&payload) {
                        wake(subjects);
                    }
                }
                Ok(None) | Err(RecvError::Lagged(_)) => wake(WHOLE_TABLE),
                Err(RecvError::Closed) => std::future::pending().await,
            }
        }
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

/// Returns the subjects of the next notification. Without any, the task ends.
fn take_request(sending: &Mutex<Option<Subjects>>) -> Option<Subjects> {
    let mut sending = sending.lock();
    let wanted = sending.filter(|subjects| *subjects != 0);
    *sending = wanted.map(|_| 0);
    wanted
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
