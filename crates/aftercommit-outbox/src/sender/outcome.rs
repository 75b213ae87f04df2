//! What came of events that were to be sent.

use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};

use aftercommit_core::{Destination, PublishError};
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
pub(crate) struct Said {
    /// The event's place in the claim.
    pub(crate) place: usize,
    /// What the broker said; `None` if the event was not sent.
    pub(crate) answer: Option<Result<(), PublishError>>,
}

impl Said {
    /// What came of one that was not sent.
    pub(crate) const fn nothing(place: usize) -> Self {
        Self { place, answer: None }
    }

    pub(crate) const fn is_sent(&self) -> bool {
        self.answer.is_some()
    }

    /// Whether it was sent and the broker said something.
    pub(crate) fn is_answered(&self) -> bool {
        self.is_sent() && self.unknown().is_none()
    }

    /// The error and the destination of one that the broker may have or not.
    pub(crate) fn unknown(&self) -> Option<(&PublishError, &Destination)> {
        match &self.answer {
            Some(Err(error @ PublishError::Unknown { destination, .. })) => Some((error, destination)),
            _ => None,
        }
    }
}

/// What is known of the events of a claim while they are on their way.
#[derive(Default)]
pub(crate) struct Progress {
    /// Whether nothing else is under way with them.
    pub(crate) is_alone: bool,
    /// Whether they were refused before.
    pub(crate) were_refused: bool,
    /// None is sent any more once the relay stops.
    pub(crate) stop: CancellationToken,
    /// How many wait for room to be sent.
    pub(crate) queued: AtomicUsize,
    said: Mutex<Vec<Said>>,
}

impl Progress {
    pub(crate) fn new(is_alone: bool, stop: CancellationToken) -> Self {
        Self { is_alone, stop, ..Self::default() }
    }

    pub(crate) fn say(&self, said: Said) {
        self.said().push(said);
    }

    /// What was said since it was last asked for.
    pub(crate) fn news(&self) -> Vec<Said> {
        std::mem::take(&mut *self.said())
    }

    fn said(&self) -> MutexGuard<'_, Vec<Said>> {
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
impl Said {
    pub(crate) fn answered(place: usize) -> Self {
        Self { place, answer: Some(Ok(())) }
    }

    pub(crate) fn unanswered(place: usize) -> Self {
        let (destination, reason) = (Destination::new("orders"), "cut".to_owned());
        let error = PublishError::Unknown { destination, reason, source: None };
        Self { place, answer: Some(Err(error)) }
    }
}
