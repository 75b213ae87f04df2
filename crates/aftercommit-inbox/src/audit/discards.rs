//! Records which messages a change discards.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Fault, StoreError};
use serde::Serialize;

use crate::control::ConsumerControl;
use crate::dead_letters::DeadLetter;
use crate::dead_letters::stored::retry_conflicts;

/// A message or outbox event that a change discarded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Discarded {
    /// Its place within the change, from 1. There may be gaps.
    #[serde(skip)]
    pub number: u64,
    /// Its id, if it had one.
    pub message_id: Option<String>,
    /// Its consumer. An outbox event has none.
    pub consumer: Option<String>,
    /// The exchange or topic and the position at which it first failed, which identify a message that has no id.
    pub origin: Option<String>,
}

impl Discarded {
    /// Describes an outbox event.
    #[must_use]
    pub fn event(id: &str) -> Self {
        Self { message_id: Some(id.to_owned()), ..Self::default() }
    }

    pub(crate) fn dead_letter(dead_letter: &DeadLetter) -> Self {
        let origin = dead_letter.origin.as_ref().map(|origin| match &origin.position {
            Some(position) => format!("{} at {position}", origin.destination),
            None => origin.destination.clone(),
        });
        Self {
            number: 0,
            message_id: dead_letter.message_id.as_ref().map(|id| id.as_str().to_owned()),
            consumer: dead_letter.consumer.clone(),
            origin: origin.filter(|origin| !origin.is_empty()),
        }
    }
}

/// Records the messages of one change. The default records nothing, and clones share their state.
///
/// A broker cannot take part in a transaction, so each batch is [added](Self::add) before it is removed. After a crash, the last
/// batch may therefore be listed and still exist, but no message is gone without being listed.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct DiscardLog(Option<Arc<Shared>>);

struct Shared {
    log: Arc<dyn ConsumerControl>,
    change: i64,
    added: AtomicU64,
    warning: OnceLock<String>,
}

impl DiscardLog {
    /// Creates one for the entry with this id.
    #[must_use]
    pub fn new(log: Arc<dyn ConsumerControl>, change: i64) -> Self {
        Self(Some(Arc::new(Shared { log, change, added: AtomicU64::new(0), warning: OnceLock::new() })))
    }

    /// Commits the messages that are about to be removed, and returns their numbers.
    ///
    /// A full database needs discards to free space. There, it returns no numbers and sets a [warning](Self::warning).
    ///
    /// # Errors
    /// Any other [`StoreError`]. The messages must then be kept.
    ///
    /// # Cancel safety
    /// A dropped future may have recorded them.
    pub async fn add(&self, mut messages: Vec<Discarded>) -> Result<Vec<u64>, StoreError> {
        let Some(shared) = self.0.as_ref().filter(|_| !messages.is_empty()) else { return Ok(Vec::new()) };
        for message in &mut messages {
            message.number = shared.added.fetch_add(1, Ordering::Relaxed) + 1;
        }
        match retry_conflicts(|| shared.log.add_discarded(shared.change, &messages)).await {
            Ok(()) => Ok(messages.iter().map(|message| message.number).collect()),
            Err(error) if error.fault() == Fault::Full => {
                shared.warn("the audit log does not list every discarded message", &error);
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Withdraws those of the added `numbers` whose index in their batch `is_kept`. A failure only sets a [warning](Self::warning),
    /// because the rest of the batch is already removed.
    ///
    /// # Cancel safety
    /// A dropped future may leave them listed.
    pub async fn withdraw(&self, numbers: &[u64], is_kept: impl Fn(usize) -> bool) {
        let kept =
            Vec::from_iter((0..numbers.len()).filter(|index| is_kept(*index)).map(|index| numbers[index]));
        let Some(shared) = self.0.as_ref().filter(|_| !kept.is_empty()) else { return };
        if let Err(error) = retry_conflicts(|| shared.log.withdraw_discarded(shared.change, &kept)).await {
            shared.warn("the audit log lists messages that this change did not discard", &error);
        }
    }

    /// The first reason why the list is not exact. It is also logged.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.0.as_ref()?.warning.get().map(String::as_str)
    }
}

impl Shared {
    fn warn(&self, what: &str, error: &StoreError) {
        if self.warning.set(format!("{what}: {}", chain(error))).is_ok() {
            tracing::warn!(entry = self.change, error = %inert(chain(error)), "{what}");
        }
    }
}

// `Bulk` is unwind safe, and a panic cannot leave this state inconsistent.
impl UnwindSafe for DiscardLog {}
impl RefUnwindSafe for DiscardLog {}

impl std::fmt::Debug for DiscardLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("DiscardLog").field(&self.0.as_ref().map(|shared| shared.change)).finish()
    }
}
