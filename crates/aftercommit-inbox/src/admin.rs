//! Read-only inspection of the inbox, for operators.

use std::time::Duration;

use aftercommit_core::{Finding, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

use crate::retention::{MAX_AGE, RetentionStore, SourceProgress};

/// Queries for operators. They block no consumer, and read the whole inbox unless both consumer and id are given.
///
/// # Cancel safety
/// All methods are cancel safe: they change nothing.
#[async_trait]
pub trait InboxAdmin: RetentionStore {
    /// Checks the schema and the privileges of a role. It ignores the server's settings, so a reader passes on a standby.
    ///
    /// # Errors
    /// [`Fault::Schema`](aftercommit_core::Fault::Schema), naming the fix, if a table or a privilege is missing or the tables have another
    /// version. Also if row-level security may hide rows.
    async fn check_role(&self, role: Role) -> Result<(), StoreError>;

    /// Returns at most `limit` entries, the most recent first.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn list(&self, filter: &InboxFilter, limit: usize) -> Result<Vec<InboxEntry>, StoreError>;

    /// Returns the counts of one consumer or of all, sorted by name.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn stats(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError>;

    /// Like [`stats`](Self::stats), with only what [`Summary::cutoff`] needs. The counts may be zero, and
    /// `oldest` and `newest` unset, so that the records need not be read.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn retention_states(&self, consumer: Option<&str>) -> Result<Vec<Summary>, StoreError>;

    /// Returns the sorted names of the consumers that have records, attempts or stored messages, with one index lookup for each.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails.
    async fn consumers(&self) -> Result<Vec<String>, StoreError>;

    /// Reports the database's settings that can lose commits.
    ///
    /// # Errors
    /// [`StoreError`] if a query fails.
    async fn diagnose(&self) -> Result<Vec<Finding>, StoreError>;
}

/// What a database role is used for, which decides the privileges that it needs. A producer has no startup check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// Consumers, deduplicators, relays and mirrors. They read and write every table except the audit log.
    Worker,
    /// Commands that change something, and the writable console. They read and write every table.
    Operator,
    /// Reports and the read-only console. They read every table.
    Reader,
}

impl Role {
    /// The role's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Operator => "operator",
            Self::Reader => "reader",
        }
    }
}

/// The processing state of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// It has an inbox record, so a redelivery is skipped.
    #[default]
    Done,
    /// It has a live lease.
    Processing,
    /// It was attempted and is not done. It awaits redelivery, or was dead-lettered.
    Unfinished,
    /// Its record was moved to the archive, so a redelivery is handled again.
    Archived,
}

impl State {
    /// Every state.
    pub const ALL: &[Self] = &[Self::Done, Self::Processing, Self::Unfinished, Self::Archived];

    /// The state's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Processing => "processing",
            Self::Unfinished => "unfinished",
            Self::Archived => "archived",
        }
    }
}

/// Which entries to list. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InboxFilter {
    /// Selects this consumer.
    pub consumer: Option<String>,
    /// Selects this message id.
    pub id: Option<String>,
    /// Selects this state.
    pub state: Option<State>,
    /// Selects entries whose [`InboxEntry::at`] is older than this.
    pub older_than: Option<Duration>,
    /// Selects entries whose [`InboxEntry::at`] is newer than this.
    pub newer_than: Option<Duration>,
}

/// The stored state of one message for one consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InboxEntry {
    /// The consumer.
    pub consumer: String,
    /// The message id.
    pub id: String,
    /// The processing state.
    pub state: State,
    /// When it was handled; otherwise when it was last leased, or last failed or started after a redelivery.
    pub at: Option<OffsetDateTime>,
    /// How often it was leased. `None` in transactional mode, and once the first lease has completed it.
    pub leases: Option<u32>,
    /// The token of a lease that was neither released nor completed.
    pub holder: Option<String>,
    /// When that lease expires or expired.
    pub lease_expires_at: Option<OffsetDateTime>,
    /// The token from which the latest lease was taken over.
    pub taken_from: Option<String>,
    /// Failed attempts since it was last dead-lettered or replayed.
    pub failures: u32,
    /// Starts after a redelivery that have not ended: the process crashed, or is still handling it.
    pub starts: u32,
    /// When it first failed.
    pub first_failed_at: Option<OffsetDateTime>,
    /// When it last failed, or was started after a later redelivery.
    pub last_failed_at: Option<OffsetDateTime>,
    /// The last error.
    pub last_error: Option<String>,
}

impl InboxEntry {
    /// Whether its last failure made it a dead letter, which resets the counters and keeps the error.
    #[must_use]
    pub fn is_dead_lettered(&self) -> bool {
        self.state == State::Unfinished && self.failures == 0 && self.last_error.is_some()
    }
}

/// The counts and the retention state of one consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The consumer.
    pub consumer: String,
    /// The database's time.
    pub now: OffsetDateTime,
    /// Messages in [`State::Done`].
    pub done: u64,
    /// Messages in [`State::Processing`].
    pub processing: u64,
    /// Messages in [`State::Unfinished`].
    pub unfinished: u64,
    /// Records in the archive.
    pub archived: u64,
    /// When the oldest inbox record was written.
    pub oldest: Option<OffsetDateTime>,
    /// When the newest inbox record was written.
    pub newest: Option<OffsetDateTime>,
    /// The longest retention of its instances.
    pub retention: Option<Duration>,
    /// Whether that retention archives.
    pub archives: bool,
    /// The time through which all of its sources are known to be consumed.
    pub caught_up_at: Option<OffsetDateTime>,
    /// When the newest pruned record was written.
    pub pruned_through: Option<OffsetDateTime>,
    /// The sources that its instances have reported.
    pub sources: Vec<SourceProgress>,
}

impl Summary {
    /// Creates the summary of a consumer that has no rows.
    #[must_use]
    pub const fn new(consumer: String, now: OffsetDateTime) -> Self {
        Self {
            consumer,
            now,
            done: 0,
            processing: 0,
            unfinished: 0,
            archived: 0,
            oldest: None,
            newest: None,
            retention: None,
            archives: false,
            caught_up_at: None,
            pruned_through: None,
            sources: Vec::new(),
        }
    }

    /// Whether the consumer reports how far it has consumed.
    #[must_use]
    pub const fn reports_progress(&self) -> bool {
        self.retention.is_some() || !self.sources.is_empty()
    }

    /// The cutoff for pruning records older than `age` without counting downtime, or `None` if no record is safe to delete.
    ///
    /// The age is at least the consumer's retention, and is measured from `caught_up_at`. For a consumer that has never
    /// [reported](Self::reports_progress), it is measured from the newest record.
    #[must_use]
    pub fn cutoff(&self, age: Duration) -> Option<OffsetDateTime> {
        let active_at = if self.reports_progress() { self.caught_up_at } else { self.newest };
        let age = age.max(self.retention.unwrap_or_default()).min(MAX_AGE);
        active_at?.min(self.now).checked_sub(age.try_into().ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutoff_excludes_downtime_and_respects_the_retention() {
        let now = OffsetDateTime::now_utc();
        let day = Duration::from_hours(24);
        let empty = Summary::new("billing".to_owned(), now);
        assert_eq!(empty.cutoff(day), None);
        let stopped = Summary { newest: Some(now - 8 * day), ..empty };
        assert_eq!(stopped.cutoff(7 * day), Some(now - 15 * day));
        let behind = Summary { newest: Some(now), retention: Some(3 * day), ..stopped };
        assert_eq!(behind.cutoff(7 * day), None);
        let caught_up = Summary { caught_up_at: Some(now - day), ..behind };
        assert_eq!(
            (caught_up.cutoff(7 * day), caught_up.cutoff(day)),
            (Some(now - 8 * day), Some(now - 4 * day))
        );
        assert_eq!(caught_up.cutoff(Duration::MAX), Some(now - day - MAX_AGE));
    }
}
