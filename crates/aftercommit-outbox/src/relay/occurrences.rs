//! Appends the occurrences of the relay's recurring events when they are due.
//!
//! During a rolling deploy, relays may declare one name with different definitions. The recorded one stays in force until no running
//! relay declares it, so that the two never both occur, and a restart of an old instance cannot undo an edit.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::facts::RecurringRecord;
use aftercommit_core::driver::{chain, inert};
use time::OffsetDateTime;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::recurring::{Recurring, Step};
use crate::relay::running::WakeHandle;
use crate::relay::settings::Settings;
use crate::store::erased::AnyOutbox;

/// This process's clock may stand still in a suspension, and the database's may be set.
const MAX_INTERVAL: Duration = Duration::from_secs(30);

/// The interval while it waits for the database, for another definition's relays, or for the last occurrence to be published.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Occurrences {
    pub(crate) store: Arc<dyn AnyOutbox>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) lanes: WakeHandle,
    pub(crate) stop: CancellationToken,
}

impl Occurrences {
    pub(crate) async fn run(self) {
        let mut has_warned = false;
        while !self.stop.is_cancelled() {
            let result = self.check_all().await;
            // The lanes report an unavailable database.
            if let Err(error) = &result
                && !error.is_retryable()
                && !has_warned
            {
                tracing::warn!(error = %inert(chain(error)), "failed to append a recurring event; retrying");
            }
            has_warned = result.as_ref().is_err_and(|error| has_warned || !error.is_retryable());
            self.stop.run_until_cancelled(sleep(result.unwrap_or(RECHECK_INTERVAL))).await;
        }
    }

    /// Returns the time until the next check. An error of one recurring event does not delay the others.
    async fn check_all(&self) -> Result<Duration, StoreError> {
        let records = self.store.recurring().await?;
        let now = self.store.now().await?;
        let mut waits = Vec::new();
        for recurring in &self.settings.recurring {
            let record = records.iter().find(|record| record.name == recurring.name());
            waits.push(self.check(recurring, record, now).await);
        }
        waits.into_iter().try_fold(MAX_INTERVAL, |shortest, wait| Ok(shortest.min(wait?)))
    }

    /// After a change, or after another relay has made it first, the record is read again at once.
    async fn check(
        &self,
        recurring: &Recurring,
        record: Option<&RecurringRecord>,
        now: OffsetDateTime,
    ) -> Result<Duration, StoreError> {
        let Some(current) = record.filter(|record| record.definition == recurring.definition()) else {
            return self.adopt(recurring, record, now).await;
        };
        let Some(step) = recurring.due(current, now)? else {
            let until_next = Duration::try_from(current.next_at - now).ok();
            return Ok(until_next.filter(|wait| !wait.is_zero()).unwrap_or(RECHECK_INTERVAL));
        };
        if self.store.advance_recurring(record, &step.record, &step.events).await? {
            self.lanes.wake();
        }
        Ok(Duration::ZERO)
    }

    async fn adopt(
        &self,
        recurring: &Recurring,
        earlier: Option<&RecurringRecord>,
        now: OffsetDateTime,
    ) -> Result<Duration, StoreError> {
        if let Some(earlier) = earlier {
            let relays = self.store.running_relays().await?;
            if relays.iter().any(|relay| earlier.is_declared_by(relay)) {
                return Ok(RECHECK_INTERVAL);
            }
        }
        let record = recurring.adopt(earlier, now)?;
        if self.store.advance_recurring(earlier, &record, &[]).await? {
            tracing::info!(
                name = record.name, definition = %inert(&record.definition), next = %record.next_at,
                "recorded a recurring event"
            );
        }
        Ok(Duration::ZERO)
    }
}

/// Appends the next occurrence before its time, and returns that time.
pub(crate) async fn append_next(
    store: &dyn AnyOutbox,
    recurring: &Recurring,
) -> Result<OffsetDateTime, StoreError> {
    loop {
        let earlier = store.recurring().await?.into_iter().find(|record| record.name == recurring.name());
        let record = recurring.adopt(earlier.as_ref(), store.now().await?)?;
        let at = record.next_at;
        let mut step = Step { record, events: Vec::new() };
        recurring.add_next(&mut step)?;
        if store.advance_recurring(earlier.as_ref(), &step.record, &step.events).await? {
            return Ok(at);
        }
    }
}
