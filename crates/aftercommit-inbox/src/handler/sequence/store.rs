//! The database interface of [`sequenced`](crate::sequenced).

use aftercommit_core::ConsumerName;
use async_trait::async_trait;

use crate::store::{InboxStore, StoreError};

/// A database that stores, per consumer and aggregate, the sequence number of the last applied event.
///
/// # What every implementation guarantees
/// - **Atomicity.** The number advances in the same transaction as the handler's writes.
/// - **Serialisation.** Of two transactions on one aggregate, the second waits for the first or is retried.
/// - **Bytewise ids.** `A` and `a` are different aggregates.
#[async_trait]
pub trait SequenceStore: InboxStore {
    /// Advances the aggregate to `sequence` in the open transaction, if that is its next number, and then records that
    /// `source` has advanced it. With `anywhere`, an unknown aggregate may start at any number.
    ///
    /// # Errors
    /// [`StoreError`]: the transaction must not be committed.
    ///
    /// # Cancel safety
    /// As any statement of the driver: roll the transaction back.
    async fn advance_from(
        &self,
        db: &mut Self::Connection,
        consumer: &ConsumerName,
        source: &str,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError>;

    /// Returns the sources that are [recorded](Self::advance_from) for an aggregate, in the open transaction.
    ///
    /// # Errors
    /// As [`advance_from`](Self::advance_from).
    ///
    /// # Cancel safety
    /// As [`advance_from`](Self::advance_from).
    async fn sources_of(
        &self,
        db: &mut Self::Connection,
        consumer: &ConsumerName,
        aggregate: &str,
    ) -> Result<Vec<String>, StoreError>;

    /// Returns the last applied number of each aggregate, or 0, on its own connection.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    ///
    /// # Cancel safety
    /// Cancel safe: nothing is changed.
    async fn last_applied(
        &self,
        consumer: &ConsumerName,
        aggregates: &[String],
    ) -> Result<Vec<i64>, StoreError>;

    /// Marks an aggregate's events up to `sequence` as applied, so that the consumer continues after a permanent gap.
    /// Never moves backwards; returns `false` if the consumer has already reached that number.
    ///
    /// # Errors
    /// [`StoreError`]: the update may or may not have happened. It is safe to retry.
    ///
    /// # Cancel safety
    /// The update is atomic.
    async fn skip(&self, consumer: &ConsumerName, aggregate: &str, sequence: i64)
    -> Result<bool, StoreError>;
}

/// The result of [`SequenceStore::advance_from`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advance {
    /// The event is the next one, and counts as applied when the transaction commits.
    Next,
    /// The event is not the next one. Holds the number of the last applied event, or 0 if there is none.
    After(i64),
}
