//! The publish outcomes of a batch.

use std::sync::atomic::AtomicUsize;

use aftercommit_core::{Destination, PublishError};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
pub(crate) struct PublishOutcome {
    /// The event's index in the batch.
    pub(crate) index: usize,
    /// `None` if the event was not sent.
    pub(crate) result: Option<Result<(), PublishError>>,
}

impl PublishOutcome {
    pub(crate) const fn not_sent(index: usize) -> Self {
        Self { index, result: None }
    }

    pub(crate) const fn is_sent(&self) -> bool {
        self.result.is_some()
    }

    /// Whether the broker confirmed or refused the event.
    pub(crate) fn is_answered(&self) -> bool {
        self.is_sent() && self.unknown().is_none()
    }

    /// Whether the broker confirmed the event, or refused it permanently.
    pub(crate) fn is_final(&self) -> bool {
        self.result.as_ref().is_some_and(|result| !result.as_ref().is_err_and(PublishError::is_retryable))
    }

    /// The error and destination, if it is unknown whether the broker stored the event.
    pub(crate) fn unknown(&self) -> Option<(&PublishError, &Destination)> {
        match &self.result {
            Some(Err(error @ PublishError::Unknown { destination, .. })) => Some((error, destination)),
            _ => None,
        }
    }
}

/// The state that a batch's publishes share with the task that records their outcomes.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) is_isolated: bool,
    /// Whether the events were refused before.
    pub(crate) is_retry: bool,
    /// No further event is sent once the relay stops.
    pub(crate) stop: CancellationToken,
    /// How many events are waiting for a slot in the window.
    pub(crate) queued: AtomicUsize,
    outcomes: Mutex<Vec<PublishOutcome>>,
}

impl Progress {
    pub(crate) fn new(is_isolated: bool, stop: CancellationToken) -> Self {
        Self { is_isolated, stop, ..Self::default() }
    }

    pub(crate) fn push(&self, outcome: PublishOutcome) {
        self.outcomes.lock().push(outcome);
    }

    /// Takes the outcomes added since the last call.
    pub(crate) fn take(&self) -> Vec<PublishOutcome> {
        std::mem::take(&mut *self.outcomes.lock())
    }
}

#[cfg(test)]
impl PublishOutcome {
    pub(crate) fn answered(index: usize) -> Self {
        Self { index, result: Some(Ok(())) }
    }

    pub(crate) fn unanswered(index: usize) -> Self {
        let destination = Destination::new("orders");
        let reason = "cut".to_owned();
        let error = PublishError::Unknown { destination, reason, source: None };
        Self { index, result: Some(Err(error)) }
    }
}
