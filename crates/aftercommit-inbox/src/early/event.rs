//! The failure of an event that is ahead of its sequence.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxFuture, RetryPolicy, StoreError};

use crate::failures::Gap;

/// The default gap timeout of a policy with short delays. The predecessor may be waiting in another instance's prefetch.
const MIN_GAP_TIMEOUT: Duration = Duration::from_secs(10);

/// Calls [`SequenceStore::last_applied`](crate::SequenceStore::last_applied).
pub(crate) type LastApplied =
    Arc<dyn Fn(Vec<String>) -> BoxFuture<'static, Result<Vec<i64>, StoreError>> + Send + Sync>;

/// The source of an early event's failure, by which the lane recognises it.
#[derive(Clone, thiserror::Error)]
#[error("{gap}")]
pub(crate) struct Early {
    pub(crate) gap: Gap,
    pub(crate) timeout: Option<Duration>,
    pub(crate) last_applied: LastApplied,
}

impl Early {
    pub(crate) fn timeout(&self, retry: &RetryPolicy) -> Duration {
        self.timeout.unwrap_or_else(|| retry.longest().max(MIN_GAP_TIMEOUT))
    }
}

impl std::fmt::Debug for Early {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Early").field("gap", &self.gap).finish_non_exhaustive()
    }
}
