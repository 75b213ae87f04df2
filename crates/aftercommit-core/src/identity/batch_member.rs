//! For sources whose broker gives the identical members of a producer's batch one position.

use std::any::Any;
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
    consumer_state: Arc<OnceLock<Arc<dyn Any + Send + Sync>>>,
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
            consumer_state: Arc::default(),
        }
    }

    /// Returns what the consumer has found out about this record. Clones share it, so that it holds when the client delivers a
    /// released message again. The first call fixes the type; a call with another type returns a new, unshared value.
    #[doc(hidden)]
    #[must_use]
    pub fn consumer_state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let state = self.consumer_state.get_or_init(|| Arc::new(T::default()));
        Arc::clone(state).downcast().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clones_share_the_consumer_state() {
        let new = || BatchMember::new("shared".to_owned(), "unique".to_owned(), "batch".to_owned(), None);
        let state = BatchMember::consumer_state::<OnceLock<u8>>;
        let member = new();
        let clone = member.clone();
        state(&member).set(7).unwrap();
        assert_eq!(state(&clone).get(), Some(&7));
        assert_eq!(state(&new()).get(), None);
    }
}
