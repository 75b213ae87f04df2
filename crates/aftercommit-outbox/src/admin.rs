//! Operator commands: inspect an outbox, and retry or discard its events.

mod entry;
mod filter;

pub use entry::{Entry, Group, Status};
pub use filter::{Batch, Filter};

use aftercommit_core::{Message, StoreError};
use async_trait::async_trait;

/// Inspects and repairs an outbox.
///
/// # Contract
/// - **Safe alongside relays.** Leased and published events are never changed.
/// - **Database clock.** Ages and due times use no other.
/// - **Bounded.** Published events, which may number millions, are read only if the filter asks for them.
///
/// # Errors
/// After a [`StoreError`] a batch was changed either completely or not at all. Calling again completes it.
///
/// # Cancel safety
/// Every method is atomic if cancelled.
#[async_trait]
pub trait OutboxAdmin: Send + Sync {
    /// Lists up to `most` events without their messages: failed ones in insertion order, then the rest by due time.
    /// Published events, if requested, come newest first.
    async fn list(&self, filter: &Filter, most: usize) -> Result<Vec<Entry>, StoreError>;

    /// Returns an event of any status with its message, or `None` if the id is unknown.
    async fn show(&self, id: &str) -> Result<Option<(Entry, Message)>, StoreError>;

    /// Makes failed events due now and resets their attempts, and likewise pending events if the filter names that
    /// status or an id. Returns the updated events in insertion order.
    async fn retry(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError>;

    /// Deletes failed events, or a pending event named by id, which unblocks later events of their aggregates. Returns
    /// the deleted events in insertion order.
    async fn discard(&self, batch: &Batch) -> Result<Vec<Entry>, StoreError>;

    /// Counts events by destination and status.
    async fn stats(&self, filter: &Filter) -> Result<Vec<Group>, StoreError>;
}
