//! The database interface of retention.

use std::time::Duration;

use aftercommit_core::{ConsumerName, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

/// An inbox that can delete old records. Any number of instances may call it concurrently.
///
/// It also implements [`InboxStore::pruned_through`](crate::InboxStore::pruned_through) and
/// [`InboxStore::progress_store`](crate::InboxStore::progress_store).
///
/// # Cancel safety
/// All methods are cancel safe: each change is atomic.
#[async_trait]
pub trait RetentionStore: Send + Sync + 'static {
    /// Checks the retention tables and the privileges on them.
    ///
    /// # Errors
    /// [`Fault::Schema`](crate::Fault::Schema), naming the migration or the grant that is missing.
    async fn check_retention(&self) -> Result<(), StoreError>;

    /// Records one instance's report. Returns the database's time if the caller is to prune now: no instance has been behind
    /// for [`Report::quiet`], and none was told to prune within [`Report::interval`].
    ///
    /// This is for programs that schedule their own prunes. Consumers use [`ProgressStore`](super::ProgressStore).
    ///
    /// # Errors
    /// [`StoreError`]: the report may or may not have been recorded.
    async fn report(&self, report: &Report) -> Result<Option<OffsetDateTime>, StoreError>;

    /// Deletes one small batch of records, with their leases, in one transaction, and returns how many. `cursor` is `None` for
    /// the first batch, and is `None` again after the last. An error leaves it unchanged. It keeps the record of a message that
    /// waits in the [failure table](crate::failures).
    ///
    /// # Errors
    /// [`StoreError`]: the batch may or may not have been deleted.
    async fn prune_records(&self, prune: &Prune, cursor: &mut Option<String>) -> Result<u64, StoreError>;

    /// Deletes one small batch of attempt counters that have no failure or start since the cutoff, and returns how many. A dry run
    /// counts all of them.
    ///
    /// # Errors
    /// [`StoreError`]: the batch may or may not have been deleted.
    async fn prune_attempts(&self, prune: &Prune) -> Result<u64, StoreError>;
}

/// Whether one instance has caught up with the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The consumer.
    pub consumer: ConsumerName,
    /// Its retention, which is stored for operators.
    pub retention: Duration,
    /// Whether it archives, which is stored too.
    pub archives: bool,
    /// Whether the instance has just started, was not ready or had a backlog.
    pub is_behind: bool,
    /// How long no instance must have been behind before records are pruned.
    pub quiet: Duration,
    /// The minimum time between two prunes.
    pub interval: Duration,
}

impl Report {
    /// Creates the report of an instance that has just started.
    #[must_use]
    pub fn new(consumer: ConsumerName, retention: Duration) -> Self {
        // Two minutes cover the brokers' session timeouts. A prune reads the whole inbox, so it runs only hourly.
        let quiet = (retention / 10).clamp(Duration::from_secs(2), Duration::from_mins(2));
        let interval = (retention / 24).clamp(quiet, Duration::from_hours(1));
        Self { consumer, retention, archives: false, is_behind: true, quiet, interval }
    }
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
