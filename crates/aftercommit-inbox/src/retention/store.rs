//! The database interface of retention.

use aftercommit_core::{ConsumerName, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use super::{ProgressReport, Recorded, SourceProgress};

/// Keeps the latest [`ProgressReport`] of each instance, and deletes old inbox records. Any number of instances may call it
/// concurrently. All times are on the database's clock.
///
/// # Errors
/// Every method returns a [`StoreError`] if its statement fails. A change may then have been committed, and can be repeated.
///
/// # Cancel safety
/// All methods are cancel safe: each change is atomic.
#[async_trait]
pub trait RetentionStore: Send + Sync + 'static {
    /// Stores a report. An instance that knows no `consumed_through` yet takes that of its source.
    ///
    /// Any instance may have received what an expired one left unsettled. So the source's other reports that expired by some time
    /// are deleted only when this one and all that expire later have consumed past that time.
    async fn record_progress(&self, report: &ProgressReport) -> Result<Recorded, StoreError>;

    /// Returns the progress of a consumer's sources, sorted by name.
    async fn progress(&self, consumer: &ConsumerName) -> Result<Vec<SourceProgress>, StoreError>;

    /// Deletes the reports of a retired source, so that it no longer prevents pruning. `broker` is a
    /// [name](aftercommit_core::Broker::product). If the source is consumed again, its duplicates may be handled twice.
    async fn forget_progress(
        &self,
        consumer: &ConsumerName,
        broker: &str,
        source: &str,
    ) -> Result<(), StoreError>;

    /// Deletes one small batch of records, with their leases, in one transaction, and returns how many. `cursor` is `None` for
    /// the first batch, and is `None` again after the last. An error leaves it unchanged. It keeps the record of a message that
    /// waits in the [failure table](crate::driver::failures), and fails if row-level security may hide such a message.
    async fn prune_records(&self, prune: &Prune, cursor: &mut Option<String>) -> Result<u64, StoreError>;

    /// Deletes one small batch of attempt counters that have no failure or start since the cutoff, and returns how many. A dry run
    /// counts all of them.
    async fn prune_attempts(&self, prune: &Prune) -> Result<u64, StoreError>;
}

/// Which records to delete. The caller chooses a safe cutoff; see [`Summary::cutoff`](crate::admin::Summary::cutoff).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Prune {
    /// The consumer whose records are deleted.
    pub consumer: ConsumerName,
    /// The cutoff: only records of messages handled before it are deleted.
    pub before: OffsetDateTime,
    /// Whether to copy them to the archive table, in the same transaction.
    pub archive: bool,
    /// Whether to count them and change nothing.
    pub dry_run: bool,
}

impl Prune {
    /// Creates a prune that deletes without archiving.
    #[must_use]
    pub const fn new(consumer: ConsumerName, before: OffsetDateTime) -> Self {
        Self { consumer, before, archive: false, dry_run: false }
    }
}
