//! Records a change in the audit log while it runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::{chain, inert};
use aftercommit_inbox::dead_letters::{Bulk, Outcome};
use aftercommit_inbox::driver::audit::{DiscardLog, Progress, Status};
use aftercommit_inbox::driver::control::ConsumerControl;
use aftercommit_inbox::driver::dead_letters::{Objection, retry_conflicts};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{Admin, Operation, Operator, Role};

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// A change that has an entry in the audit log. The change reports its progress here, and ends early if [`stop`](Self::stop) is
/// cancelled.
#[non_exhaustive]
pub struct Recording {
    entry: Option<(Arc<dyn ConsumerControl>, i64)>,
    counts: Mutex<Counts>,
    pub(crate) discards: DiscardLog,
    stop: CancellationToken,
}

#[derive(Default)]
struct Counts {
    changed: u64,
    /// By reason.
    kept: BTreeMap<&'static str, u64>,
}

impl Admin {
    /// Commits the entry of a change that is about to begin. `selected` is the number of its items, if they were counted. `stop` is
    /// cancelled when an operator [asks for that](ConsumerControl::request_stop).
    ///
    /// # Errors
    /// As [`check`](Self::check) for an operator, or if the statement fails.
    ///
    /// # Cancel safety
    /// A dropped future may leave an entry, which is listed as interrupted.
    pub async fn record(
        &self,
        operator: &Operator,
        operation: &Operation<'_>,
        selected: Option<u64>,
        stop: CancellationToken,
    ) -> Result<Recording, StoreError> {
        self.check(Role::Operator).await?;
        let change = operation.by(operator, selected);
        let id = retry_conflicts(|| self.control.begin_change(&change)).await?;
        let discards = DiscardLog::new(Arc::clone(&self.control), id);
        Ok(Recording { entry: Some((Arc::clone(&self.control), id)), discards, ..Recording::disabled(stop) })
    }
}

impl Recording {
    /// Creates one without an entry, for a dry run or a full database.
    #[must_use]
    pub fn disabled(stop: CancellationToken) -> Self {
        Self { entry: None, counts: Mutex::default(), discards: DiscardLog::default(), stop }
    }

    /// The id of its entry.
    #[must_use]
    pub fn id(&self) -> Option<i64> {
        self.entry.as_ref().map(|(_, id)| *id)
    }

    /// Cancelled when the change is to stop.
    #[must_use]
    pub const fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    /// Makes a replay or discard [stop](Self::stop) with this change, and record the messages that it discards.
    #[must_use]
    pub fn attach(&self, bulk: Bulk) -> Bulk {
        bulk.stop_on(self.stop.clone()).record_in(self.discards.clone())
    }

    /// Counts one message of a replay or discard.
    pub fn count(&self, outcome: &Outcome) {
        let reason = match outcome {
            Outcome::Replayed | Outcome::Discarded => return self.add_changed(1),
            Outcome::Kept(Objection::Applied) => "already handled",
            Outcome::Kept(Objection::PartlyApplied) => "possibly recorded in the inbox without its work",
            Outcome::Kept(Objection::Unverified) => "possibly handled without an inbox record",
            Outcome::Kept(Objection::Forgotten) => "older than the inbox's retention or of unknown age",
            Outcome::Kept(Objection::Blocked) => "behind a kept dead letter of the same key",
            Outcome::Kept(Objection::Overtaken) => "overtaken by a newer message of the same key",
            Outcome::Kept(Objection::MaybeOvertaken) => {
                "possibly overtaken by a newer message of the same key"
            }
            Outcome::Kept(_) => "failed again during the run",
            _ => "not changed because of an error",
        };
        *self.counts.lock().kept.entry(reason).or_default() += 1;
    }

    /// Adds to the number of changed items.
    pub fn add_changed(&self, items: u64) {
        self.counts.lock().changed += items;
    }

    /// Sets the number of changed items.
    pub fn set_changed(&self, items: u64) {
        self.counts.lock().changed = items;
    }

    /// Runs the change, records its progress every second, and then its result. A failure to record those is only logged.
    ///
    /// # Errors
    /// The change's error.
    ///
    /// # Cancel safety
    /// As the change. A dropped future leaves an entry that is listed as interrupted.
    pub async fn run<T, E: std::error::Error + 'static>(
        &self,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let ended = CancellationToken::new();
        let change = async {
            let _guard = ended.drop_guard_ref();
            change.await
        };
        let (result, ()) = tokio::join!(change, self.report_until(&ended));
        let progress = match &result {
            _ if self.stop.is_cancelled() => self.progress(Status::Stopped, None),
            Ok(_) => self.progress(Status::Done, None),
            Err(error) => self.progress(Status::Failed, Some(chain(error))),
        };
        if let Some((log, id)) = &self.entry
            && let Err(error) = retry_conflicts(|| log.update_change(*id, &progress)).await
        {
            tracing::error!(entry = id, error = %inert(chain(&error)), "failed to record the result of a change in the audit log");
        }
        result
    }

    async fn report_until(&self, ended: &CancellationToken) {
        let Some((log, id)) = &self.entry else { return };
        while ended.run_until_cancelled(sleep(UPDATE_INTERVAL)).await.is_some() {
            match log.update_change(*id, &self.progress(Status::Running, None)).await {
                Ok(true) => self.stop.cancel(),
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(error = %inert(chain(&error)), "failed to record a change's progress")
                }
            }
        }
    }

    fn progress(&self, status: Status, error: Option<String>) -> Progress {
        let counts = self.counts.lock();
        let mut progress = Progress::default();
        (progress.status, progress.changed, progress.kept) =
            (status, counts.changed, counts.kept.values().sum());
        let reasons = counts.kept.iter().map(|(reason, count)| format!("{count} {reason}"));
        let warning = self.discards.warning().map(str::to_owned);
        progress.note = Vec::from_iter(reasons.chain(warning).chain(error)).join("; ");
        progress
    }
}

impl std::fmt::Debug for Recording {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recording").field("id", &self.id()).finish_non_exhaustive()
    }
}
