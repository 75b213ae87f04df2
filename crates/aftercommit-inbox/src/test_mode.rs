//! The consumer's part of `aftercommit::testing`. Only what that module re-exports is public API.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{FailureClass, Message, StoreError};

use crate::decide::{Reason, State};
use crate::failures::{FailureStore, MAX_LEASE, Scope};
use crate::scheduler::breaker::Selection;
use crate::{Consumer, InboxStore};

/// Called after an outcome is committed, and before its delivery is settled.
pub(crate) type Observer = Arc<dyn Fn(&Message, Outcome) + Send + Sync>;

/// What a consumer did with one delivery or retry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The handler succeeded, and its transaction committed.
    Applied,
    /// The inbox or the handler found that it was already handled.
    Duplicate,
    /// The handler rejected it by a business rule, and its transaction committed.
    Rejected,
    /// It failed with this class and error, and waits for a retry.
    Retry(FailureClass, String),
    /// It failed with this class and error, and is a dead letter.
    DeadLetter(FailureClass, String),
    /// It waits behind a retry or dead letter of its key.
    Waiting,
    /// It waits for an earlier event of its [sequence](crate::sequenced).
    Early,
}

impl Outcome {
    pub(crate) const fn acknowledged(outcome: crate::Outcome) -> Self {
        match outcome {
            crate::Outcome::Applied => Self::Applied,
            crate::Outcome::Rejected => Self::Rejected,
            _ => Self::Duplicate,
        }
    }

    pub(crate) fn stored(reason: &Reason, state: State) -> Option<Self> {
        let failed = reason.failed()?;
        match (reason, state) {
            (Reason::Early(..), _) => Some(Self::Early),
            (_, State::Stored(_)) => Some(Self::Retry(failed.class, failed.error.clone())),
            (_, State::DeadLetter { .. }) => Some(Self::DeadLetter(failed.class, failed.error.clone())),
            _ => None,
        }
    }
}

/// Reports the consumer's outcomes, and overrides the settings that depend on timing or a production pool.
pub fn enable<S: InboxStore>(consumer: &mut Consumer<S>, observer: Observer) {
    let settings = &mut consumer.settings;
    settings.hooks.test = Some(observer);
    settings.breaker.selection = Selection::None;
    settings.rate_limit = None;
    settings.max_wait = Duration::ZERO;
    // Only the test makes a retry due.
    settings.stored_retry_delay = Some(Duration::from_hours(24));
    settings.max_poll_interval = Duration::from_millis(50);
    // Parallel tests share one connection limit, so a test may get only one connection.
    settings.keeps_idle_sessions = false;
    // A handler that hangs must release its connection before the test's database is dropped.
    settings.shutdown = Duration::from_secs(2);
    settings.is_shutdown_set = true;
    if !consumer.mode.is_leased() {
        settings.lanes = settings.lanes.map(|lanes| lanes.min(consumer.store.max_sessions()));
    }
}

/// Whether a stored message of a consumer in test mode is due or being handled. Cancel safe.
///
/// # Errors
/// If a statement fails.
pub async fn has_due_rows(store: &dyn FailureStore, scope: &Scope) -> Result<bool, StoreError> {
    if store.wake_early(scope).await? {
        return Ok(true);
    }
    // A leased key is due when its lease expires, and any other that is not due now is due minutes or hours later.
    Ok(store.pending(scope).await?.next_due.is_some_and(|due| due < MAX_LEASE * 2))
}
