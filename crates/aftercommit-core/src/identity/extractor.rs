//! An application's own function for finding the id.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use super::message_id::{IdError, MessageId};
use crate::message::Message;

type Extract = dyn Fn(&Message) -> Result<MessageId, IdError> + Send + Sync;

/// The function of [`IdPolicy::from_fn`](crate::IdPolicy::from_fn). Only its clones are equal to it.
// The wrapper keeps `IdPolicy` unwind safe.
#[non_exhaustive]
pub struct Extractor(AssertUnwindSafe<Arc<Extract>>);

impl Extractor {
    pub(super) fn new<T: AsRef<[u8]>>(
        extract: impl Fn(&Message) -> Option<T> + Send + Sync + 'static,
    ) -> Self {
        let extract = move |message: &Message| {
            MessageId::from_bytes(extract(message).ok_or(IdError::Missing)?.as_ref())
        };
        Self(AssertUnwindSafe(Arc::new(extract)))
    }

    pub(super) fn extract(&self, message: &Message) -> Result<MessageId, IdError> {
        (self.0.0)(message)
    }
}

impl Clone for Extractor {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(Arc::clone(&self.0)))
    }
}

impl PartialEq for Extractor {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Extractor {}

impl std::fmt::Debug for Extractor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Extractor").finish_non_exhaustive()
    }
}
