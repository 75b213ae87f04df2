//! Evaluates the status for a process's scrapes, at a bounded cost and delay.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::{chain, inert};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_inbox::driver::control::facts::Unreadable;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

use super::{Backlogs, Finding, Kind, Side, Status};

/// Well below a scrape's timeout, so that a slow database does not hide the other metrics.
const WAIT: Duration = Duration::from_secs(2);

/// The endpoint has no authentication, so its requests must not decide the database's load.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// One failed evaluation must not reset the alerts' timers, but an old result must not pass for a current one.
const MAX_AGE: Duration = Duration::from_mins(2);

/// Counts that take longer are kept for [`IDLE_FACTOR`] times the excess.
const FAST_COUNT: Duration = Duration::from_millis(250);
const IDLE_FACTOR: u32 = 100;
const MAX_COUNT_INTERVAL: Duration = Duration::from_mins(5);

/// Evaluates a database's [`Status`] on request, for a metrics endpoint. Clones share the result.
///
/// ```no_run
/// use aftercommit_admin::status::{Monitor, Side};
///
/// # async fn example(store: impl aftercommit_inbox::InboxStore, mut scrape: String) {
/// let monitor = Monitor::new(&store, [Side::Inbox]);
/// // In the handler of `/metrics`:
/// scrape += &monitor.status().await.gauges();
/// # }
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct Monitor {
    /// Locked while an evaluation runs.
    evaluator: Arc<Mutex<Evaluator>>,
    latest: watch::Sender<Option<(Instant, Status)>>,
}

struct Evaluator {
    control: Arc<dyn ConsumerControl>,
    sides: Vec<Side>,
    due: Instant,
    backlogs: Backlogs,
    count_due: Instant,
    count_took: Duration,
    logged: Vec<String>,
}

impl Monitor {
    /// Creates the monitor of a process that runs consumers ([`Side::Inbox`]), a relay ([`Side::Outbox`]) or both. It reports the other
    /// side too, but a table that cannot be read is a finding only on these `sides`.
    #[must_use]
    pub fn new(store: &impl InboxStore, sides: impl IntoIterator<Item = Side>) -> Self {
        let now = Instant::now();
        let evaluator = Evaluator {
            control: store.consumer_control(),
            sides: sides.into_iter().collect(),
            due: now,
            backlogs: Backlogs::default(),
            count_due: now,
            count_took: Duration::ZERO,
            logged: Vec::new(),
        };
        Self { evaluator: Arc::new(Mutex::new(evaluator)), latest: watch::Sender::default() }
    }

    /// Returns the status within 2 s. If the database is slow or unavailable, that is the last result for 2 min, and then
    /// [`Kind::Unknown`].
    ///
    /// # Cancel safety
    /// Cancel safe: the evaluation continues in the background.
    pub async fn status(&self) -> Status {
        if let Ok(mut evaluator) = Arc::clone(&self.evaluator).try_lock_owned()
            && evaluator.due <= Instant::now()
        {
            let latest = self.latest.clone();
            tokio::spawn(async move {
                let result = evaluator.evaluate().await;
                evaluator.due = Instant::now() + MIN_INTERVAL;
                evaluator.log(&result);
                if let Ok(status) = result {
                    latest.send_replace(Some((Instant::now(), status)));
                }
            });
        }
        drop(timeout(WAIT, self.evaluator.lock()).await);
        match &*self.latest.borrow() {
            Some((at, status)) if at.elapsed() < MAX_AGE => status.clone(),
            _ => Status { findings: vec![Finding::unknown(Side::Inbox, "the database could not be read")] },
        }
    }
}

impl Evaluator {
    async fn evaluate(&mut self) -> Result<Status, StoreError> {
        let began = Instant::now();
        let counted = if began >= self.count_due { Some(self.control.backlogs().await) } else { None };
        let took = began.elapsed();
        let reports = self.control.reports().await?;
        if let Some(counted) = counted {
            // The database is available, so a count that timed out must not hide the other findings.
            self.backlogs = counted.unwrap_or_else(|error| uncounted(&chain(&error)));
            // One slow count may only have waited for a connection or a lock.
            let excess = std::mem::replace(&mut self.count_took, took).min(took).saturating_sub(FAST_COUNT);
            self.count_due = began + (excess * IDLE_FACTOR).min(MAX_COUNT_INTERVAL);
        }
        let mut status = Status::of(&reports, &self.backlogs);
        status.findings.retain(|it| it.kind != Kind::Unknown || self.sides.contains(&it.side));
        Ok(status)
    }

    /// The gauge has no reasons, and they may apply only to this process's role.
    fn log(&mut self, result: &Result<Status, StoreError>) {
        let unknown = result.iter().flat_map(|it| &it.findings).filter(|it| it.kind == Kind::Unknown);
        let error = result.as_ref().err().map(|error| chain(error));
        let reasons = Vec::from_iter(unknown.filter_map(|it| it.detail.clone()).chain(error));
        for reason in reasons.iter().filter(|it| !self.logged.contains(it)) {
            tracing::warn!(reason = %inert(reason), "the status is incomplete, so alerts may be missing");
        }
        self.logged = reasons;
    }
}

fn uncounted(reason: &str) -> Backlogs {
    let mut backlogs = Backlogs::default();
    backlogs.stored = Err(Unreadable::new(Side::Inbox, reason.to_owned()));
    backlogs.events = Err(Unreadable::new(Side::Outbox, reason.to_owned()));
    backlogs
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_sql::SqliteInbox;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failing_or_unresponsive_database_keeps_the_last_status_for_a_limited_time() {
        let store = SqliteInbox::new(sqlx::SqlitePool::connect_lazy("sqlite::memory:").unwrap());
        store.pool().close().await;
        for is_unresponsive in [false, true] {
            let monitor = Monitor::new(&store, [Side::Inbox]);
            let began = Instant::now();
            monitor.latest.send_replace(Some((began, Status::default())));
            let _running = is_unresponsive.then(|| monitor.evaluator.try_lock().unwrap());
            assert_eq!(monitor.status().await, Status::default());
            assert_eq!(began.elapsed(), WAIT * u32::from(is_unresponsive));
            tokio::time::advance(MAX_AGE).await;
            assert_eq!(monitor.status().await.findings[0].kind, Kind::Unknown);
        }
    }
}
