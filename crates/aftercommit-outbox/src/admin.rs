//! Operator commands: inspect an outbox, and retry or discard its events.

use std::time::Duration;

use aftercommit_core::{Destination, Message, StoreError};
use async_trait::async_trait;
use time::OffsetDateTime;

/// Inspects and repairs an outbox.
///
/// # Contract
/// - **Safe alongside relays.** Only [`erase`](Self::erase) changes leased and published events.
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
    /// Lists up to `limit` events without their messages: failed ones in insertion order, then the rest by due time.
    /// Published events, if requested, come newest first.
    async fn list(&self, filter: &OutboxFilter, limit: usize) -> Result<Vec<OutboxEntry>, StoreError>;

    /// Like [`list`](Self::list), with the newest events of each status first: failed ones by position, and pending ones by due
    /// time. It omits the events from position `before` on, which continues a list of failed ones.
    async fn list_newest(
        &self,
        filter: &OutboxFilter,
        before: Option<i64>,
        limit: usize,
    ) -> Result<Vec<OutboxEntry>, StoreError>;

    /// Lists up to `limit` [scheduled](crate::OutboxStore::schedule) events, soonest first. They are pending, with their time as
    /// [`next_attempt_at`](OutboxEntry::next_attempt_at). The other methods see them only once they are due.
    async fn list_scheduled(
        &self,
        filter: &OutboxFilter,
        limit: usize,
    ) -> Result<Vec<OutboxEntry>, StoreError>;

    /// Returns the message of a scheduled event, or `None` if no event with this id is scheduled.
    async fn show_scheduled(&self, id: &str) -> Result<Option<Message>, StoreError>;

    /// Makes the event with this id due now, if it is scheduled.
    async fn make_scheduled_due(&self, id: &str) -> Result<(), StoreError>;

    /// Deletes scheduled events, so that they are never published, and returns them in insertion order. An event that a relay has
    /// moved to the outbox is neither deleted nor returned.
    async fn cancel_scheduled(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError>;

    /// Counts scheduled events by destination. They are pending.
    async fn scheduled_stats(&self, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError>;

    /// Returns an event of any status with its message, or `None` if the id is unknown.
    async fn show(&self, id: &str) -> Result<Option<(OutboxEntry, Message)>, StoreError>;

    /// Makes failed events due now and resets their attempts, and likewise pending events if the filter names that
    /// status or an id. Returns the updated events in insertion order.
    async fn retry(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError>;

    /// Deletes failed events, or a pending event named by id, which unblocks later events of their aggregates. Returns
    /// the deleted events in insertion order.
    async fn discard(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError>;

    /// Like [`discard`](Self::discard), but deletes the pending events that match instead of the failed ones.
    async fn discard_pending(&self, batch: &Batch) -> Result<Vec<OutboxEntry>, StoreError>;

    /// Counts events by destination and status.
    async fn stats(&self, filter: &OutboxFilter) -> Result<Vec<Group>, StoreError>;

    /// Searches the events of every status for those with this key or aggregate id. No index has those, so one call reads only a part
    /// of the outbox, which begins after the id `after`. The first part begins after the empty id.
    async fn search(&self, key: &str, after: &str) -> Result<SearchPart, StoreError>;

    /// Deletes these events whatever their status, and returns their number.
    async fn erase(&self, ids: &[String]) -> Result<u64, StoreError>;

    /// Deletes the record of a [recurring event](crate::Recurring), and returns whether it had one.
    async fn forget_recurring(&self, name: &str) -> Result<bool, StoreError>;
}

/// The result of [`OutboxAdmin::search`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchPart {
    /// The ids of the matches that are published, and that no consumer is known to have missed.
    pub published: Vec<String>,
    /// The ids of the other matches.
    pub unpublished: Vec<String>,
    /// The number of events that were read.
    pub searched: u64,
    /// The id after which the next part begins. `None` at the end.
    pub next: Option<String>,
}

/// Selects events. The default selects all unpublished events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxFilter {
    /// The event with this id, in any status.
    pub id: Option<String>,
    /// Events with one of these ids. Unlike [`id`](Self::id), it only narrows what the other fields select.
    pub ids: Option<Vec<String>>,
    /// Likewise for [positions](OutboxEntry::position). SQLite can give a deleted event's position to a new one.
    pub positions: Option<Vec<i64>>,
    /// Events with this status. [`Status::Published`] may match very many.
    pub status: Option<Status>,
    /// Events for this exchange or topic.
    pub destination: Option<String>,
    /// Events of this type.
    pub event_type: Option<String>,
    /// Events of this aggregate.
    pub aggregate_id: Option<String>,
    /// Events that are published with this key: their own or, without one, their aggregate id.
    pub key: Option<Vec<u8>>,
    /// Events that have this as their key or as their aggregate id.
    pub key_or_aggregate: Option<String>,
    /// Events with this correlation id.
    pub correlation_id: Option<String>,
    /// Events that occurred longer ago than this.
    pub older_than: Option<Duration>,
    /// Events that occurred within this time.
    pub newer_than: Option<Duration>,
}

/// The events that one call changes. Keep batches small so that locks are short, and start each after the last
/// [`position`](OutboxEntry::position) of the one before, so that an event that fails again is not revisited.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The events to select.
    pub filter: OutboxFilter,
    /// Selects only events after this position; 0 for the first batch.
    pub after: i64,
    /// The maximum number of events.
    pub limit: usize,
    /// Returns the selected events without changing them.
    pub dry_run: bool,
}

impl Batch {
    /// Creates a first batch of up to `limit` events.
    #[must_use]
    pub const fn new(filter: OutboxFilter, limit: usize) -> Self {
        Self { filter, after: 0, limit, dry_run: false }
    }
}

/// The status of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Waiting to be published.
    Pending,
    /// Leased by a relay.
    Processing,
    /// Confirmed by the broker.
    Published,
    /// No longer retried; needs an operator.
    Failed,
}

impl Status {
    const ALL: [Self; 4] = [Self::Pending, Self::Processing, Self::Published, Self::Failed];

    /// Returns the value stored in the `status` column.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Processing => "processing",
            Self::Published => "published",
            Self::Failed => "failed",
        }
    }

    /// Parses the output of [`as_str`](Self::as_str).
    #[must_use]
    pub fn of(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.as_str() == text)
    }
}

/// An event's metadata, without its message.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OutboxEntry {
    /// The event id.
    pub id: String,
    /// The status.
    pub status: Status,
    /// The destination.
    pub destination: Destination,
    /// The event type.
    pub event_type: Option<String>,
    /// The aggregate id.
    pub aggregate_id: Option<String>,
    /// The sequence number within its aggregate.
    pub sequence: Option<i64>,
    /// When it occurred, according to the producer. `None` if the stored value cannot be parsed.
    pub occurred_at: Option<OffsetDateTime>,
    /// The number of attempts that definitely failed.
    pub attempts: u32,
    /// The number of times a relay claimed it.
    pub claims: u32,
    /// The last publish error.
    pub last_error: Option<String>,
    /// When it is next due, while it is pending.
    pub next_attempt_at: Option<OffsetDateTime>,
    /// The token of the claim that holds it.
    pub held_by: Option<String>,
    /// When that lease expires and another relay may take it over.
    pub held_until: Option<OffsetDateTime>,
    /// When it was published.
    pub published_at: Option<OffsetDateTime>,
    /// The first unpublished event of its aggregate and destination. With strict order, it blocks this one.
    pub waits_for: Option<String>,
    /// The next event of its aggregate and destination. With strict order, this one blocks it.
    pub holds_up: Option<String>,
    /// The body size in bytes. `None` if there is no body, as distinct from an empty one.
    pub size: Option<u64>,
    /// Its position in insertion order.
    pub position: i64,
}

impl OutboxEntry {
    /// Creates an entry with all other fields empty or zero.
    #[must_use]
    pub fn new(id: impl Into<String>, status: Status, destination: Destination) -> Self {
        Self {
            id: id.into(),
            status,
            destination,
            event_type: None,
            aggregate_id: None,
            sequence: None,
            occurred_at: None,
            attempts: 0,
            claims: 0,
            last_error: None,
            next_attempt_at: None,
            held_by: None,
            held_until: None,
            published_at: None,
            waits_for: None,
            holds_up: None,
            size: None,
            position: 0,
        }
    }
}

/// Statistics for the events of one destination and status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Exchange or topic.
    pub destination: String,
    /// The status.
    pub status: Status,
    /// The number of events.
    pub events: u64,
    /// The time since the oldest of them occurred.
    pub oldest: Duration,
    /// The highest number of failed attempts among them.
    pub attempts: u32,
    /// The number of aggregates that a failed event in this group blocks, with strict order.
    pub holds_up: u64,
}

impl Group {
    /// Creates a group with all other fields zero.
    #[must_use]
    pub fn new(destination: impl Into<String>, status: Status, events: u64) -> Self {
        Self {
            destination: destination.into(),
            status,
            events,
            oldest: Duration::ZERO,
            attempts: 0,
            holds_up: 0,
        }
    }
}
