//! For sources whose broker gives the identical members of a producer's batch one position.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

/// What a source knows about other messages that have the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Identical {
    /// It has no sign of one.
    NotSeen,
    /// It may have received only a part of the batch.
    Possible,
    /// It has received one.
    Seen,
}

/// The [context](crate::Delivery::with_context) of a delivery whose position may also be that of another event. If the position is
/// its id, a consumer dead-letters it when it cannot tell it from an event that was applied.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BatchMember {
    /// The position that every identical member has when it is redelivered.
    pub shared_position: String,
    /// A position that no other record has. A dead letter takes it, so that its replay is not a duplicate.
    pub unique_position: String,
    /// Identifies the batch. A producer's resend is another batch.
    pub batch: String,
    /// The delivery attempt, if the record is a copy that the broker made for a redelivery. A copy does not show which member it is.
    pub copy: Option<i32>,
    /// What the source knows about identical members.
    pub identical: Identical,
    /// The consumer's finding on receipt. Clones share it, so that it holds when the client delivers a released message again.
    pub is_ambiguous: Arc<OnceLock<bool>>,
    /// Whether the consumer found that no instance had received this record before. Clones share it.
    pub is_first_receipt: Arc<AtomicBool>,
    /// Whether the consumer has found it to be a duplicate, and released it to check again. Clones share it.
    pub was_deferred: Arc<AtomicBool>,
}

impl BatchMember {
    /// Describes a record that was just received.
    #[must_use]
    pub fn new(shared_position: String, unique_position: String, batch: String, copy: Option<i32>) -> Self {
        Self {
            shared_position,
            unique_position,
            batch,
            copy,
            identical: Identical::NotSeen,
            is_ambiguous: Arc::default(),
            is_first_receipt: Arc::default(),
            was_deferred: Arc::default(),
        }
    }
}
