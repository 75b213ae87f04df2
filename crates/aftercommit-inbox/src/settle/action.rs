//! What the lanes and the scheduler ask the settler to do.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::{MessageId, Redelivery};

use crate::dispatch::DeadLetterGuard;

/// How to settle a delivery.
#[derive(Debug)]
pub(crate) enum Action {
    /// Acknowledge it: the transaction committed.
    Committed,
    /// Acknowledge it: the inbox has its record.
    Duplicate,
    /// Acknowledge it: its row in the failure table has committed.
    Stored,
    /// Release it for redelivery.
    Release(Redelivery),
    /// Publish a copy to the retry tier for this delay, then acknowledge it.
    MoveToTier { diagnostics: Box<Diagnostics>, delay: Duration },
    /// Publish a dead letter, then acknowledge it and unblock its key.
    DeadLetter {
        diagnostics: Box<Diagnostics>,
        id: Option<MessageId>,
        key_guard: Option<Arc<DeadLetterGuard>>,
    },
}
