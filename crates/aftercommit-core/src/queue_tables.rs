//! Lets an outbox insert its events into a broker's tables, if both are in one database.

use std::any::Any;
use std::sync::Arc;

/// A publisher's tables; see [`Publisher::queue_tables`](crate::Publisher::queue_tables). Only the crate that has both the broker and
/// the outbox knows what it contains.
#[derive(Clone)]
pub struct QueueTables(Arc<dyn Any + Send + Sync>);

impl QueueTables {
    /// Wraps a broker's access to its tables.
    #[must_use]
    pub fn new(tables: Arc<impl Any + Send + Sync>) -> Self {
        Self(tables)
    }

    /// Returns that access, if it has this type.
    #[must_use]
    pub fn get<T: Any>(&self) -> Option<&T> {
        self.0.downcast_ref()
    }
}

impl std::fmt::Debug for QueueTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueueTables").finish_non_exhaustive()
    }
}
