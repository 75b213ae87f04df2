use std::time::Duration;

use aftercommit_core::Destination;
use time::OffsetDateTime;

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
pub struct Entry {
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

impl Entry {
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
