//! What came of events that were to be sent.

use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};

use aftercommit_core::{Destination, PublishError};
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
pub(crate) struct PublishOutcome {
    /// The event's place in the claim.
    pub(crate) index: usize,
    /// What the broker said; `None` if the event was not sent.
    pub(crate) result: Option<Result<(), PublishError>>,
}

impl PublishOutcome {
    /// What came of one that was not sent.
    pub(crate) const fn not_sent(index: usize) -> Self {
        Self { index, result: None }
    }

    pub(crate) const fn is_sent(&self) -> bool {
        self.result.is_some()
    }

    /// Whether it was sent and the broker said something.
    pub(crate) fn is_answered(&self) -> bool {
        self.is_sent() && self.unknown().is_none()
    }

    /// The error and the destination of one that the broker may have or not.
    pub(crate) fn unknown(&self) -> Option<(&PublishError, &Destination)> {
        match &self.result {
            Some(Err(error @ PublishError::Unknown { destination, .. })) => Some((error, destination)),
            _ => None,
        }
    }
}

/// What is known of the events of a claim while they are on their way.
#[derive(Default)]
pub(crate) struct Progress {
    /// Whether nothing else is under way with them.
    pub(crate) is_isolated: bool,
    /// Whether they were refused before.
    pub(crate) is_retry: bool,
    /// None is sent any more once the relay stops.
    pub(crate) stop: CancellationToken,
    /// How many wait for room to be sent.
    pub(crate) queued: AtomicUsize,
    outcomes: Mutex<Vec<PublishOutcome>>,
}

impl Progress {
    pub(crate) fn new(is_isolated: bool, stop: CancellationToken) -> Self {
        Self { is_isolated, stop, ..Self::default() }
    }

    pub(crate) fn push(&self, outcome: PublishOutcome) {
        self.outcomes().push(outcome);
    }

    /// What was said since it was last asked for.
    pub(crate) fn take(&self) -> Vec<PublishOutcome> {
        std::mem::take(&mut *self.outcomes())
    }

    fn outcomes(&self) -> MutexGuard<'_, Vec<PublishOutcome>> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
impl PublishOutcome {
    pub(crate) fn answered(index: usize) -> Self {
        Self { index, result: Some(Ok(())) }
    }

    pub(crate) fn unanswered(index: usize) -> Self {
        let (destination, reason) = (Destination::new("orders"), "cut".to_owned());
        let error = PublishError::Unknown { destination, reason, source: None };
        Self { index, result: Some(Err(error)) }
    }
}
