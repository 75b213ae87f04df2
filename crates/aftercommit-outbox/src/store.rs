//! The database interface for producers and relays.

pub(crate) mod erased;

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use aftercommit_core::driver::envelope::header;
use aftercommit_core::driver::facts::RelayHeartbeat;
use aftercommit_core::{Destination, Fault, Message, Outgoing, StoreError, Subscription};
use async_trait::async_trait;
use time::OffsetDateTime;

use crate::event::Event;
use crate::moves::{MoveTarget, Moved};
use crate::order::Orders;
use crate::relay::running::WakeHandle;
use crate::routes::{RecordedConsumer, RouteRecord};

/// Stores events from the producer's transaction until a broker has confirmed them.
///
/// # Contract
/// - **Transactional.** Appended events exist if and only if their transaction commits.
/// - **Every committed event is claimed,** including late commits and rows written by other programs. There is no
///   cursor.
/// - **Exclusive leases.** A claimed event is reserved until its lease expires. Once another claim takes it over, calls
///   with the old token have no effect on it.
/// - **Durable claims.** A claim returns only events that, like their lease, survive every crash and failover that the database is
///   configured to survive.
/// - **Database clock.** Leases and delays use no other.
/// - **Byte-exact.** Ids and aggregate ids are compared byte by byte; bodies, keys and headers are returned unchanged.
/// - **Only published events are deleted.**
/// - **Inside a handler,** an event is stored with its [inherited correlation id](Event::inherited_correlation_id), and its append is
///   [recorded](aftercommit_core::handling::record_append). While the handler is
///   [rebuilding](aftercommit_core::handling::is_rebuilding), `append`, `schedule` and `cancel` change nothing.
///
/// # Errors
/// After a [`StoreError`] a write may or may not have taken effect. Repeating `complete` or `put_back` is safe, events
/// from a failed `claim` are free again after the lease, and a failed `renew` never shortens the lease.
///
/// # Cancel safety
/// Every method that takes no connection is atomic if cancelled, except that `revoke_claims` and `republish` may have had part of their
/// effect. Repeating those is safe.
#[async_trait]
pub trait OutboxStore: Send + Sync + 'static {
    /// The driver's connection type, as the producer uses it.
    type Connection: Send;

    /// The database's name, as used in logs and the `database` metric label.
    fn product(&self) -> &'static str;

    /// Checks the database's settings, the schema and a worker's privileges before anything is claimed. Read-only.
    ///
    /// # Errors
    /// [`Fault::Schema`] if a table or a privilege is missing or the tables have another version, and
    /// [`Fault::Unsafe`] if a commit could be lost; both name the fix.
    /// [`Fault::Unavailable`] if the database is unreachable.
    async fn check(&self) -> Result<(), StoreError>;

    /// Appends events in the connection's open transaction: one started with the driver's `begin`, or an inbox
    /// handler's. If all ids are [derived](Event::has_derived_id), an event that the outbox already has with the same content is skipped.
    ///
    /// # Errors
    /// [`Fault::Refused`] outside a transaction, or for any other duplicate id or a duplicate
    /// sequence within an aggregate. Roll the transaction back.
    ///
    /// # Cancel safety
    /// If cancelled, roll the transaction back, as with any other statement.
    async fn append(&self, db: &mut Self::Connection, events: &[Event]) -> Result<(), StoreError>;

    /// Like [`append`](Self::append), for events that are published no earlier than `not_before`, by the database's clock.
    ///
    /// Until then they are not part of the [backlog](Self::backlog) and block nothing. They then follow the events that their
    /// aggregate has at that time.
    ///
    /// ```
    /// # use std::time::{Duration, SystemTime};
    /// # use aftercommit_core::{Destination, Message};
    /// # use aftercommit_outbox::{Cancellation, Event, OutboxStore};
    /// # async fn example<S: OutboxStore>(outbox: &S, tx: &mut S::Connection) -> Result<(), aftercommit_core::BoxError> {
    /// let expiry = Event::new(Destination::new("orders"), Message::new("{}").with_id("order-7-expired"))?;
    /// outbox.schedule(tx, &[expiry], SystemTime::now() + Duration::from_mins(15)).await?;
    /// // In the transaction that records the payment:
    /// let is_in_time = outbox.cancel(tx, "order-7-expired").await? == Cancellation::Cancelled;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`append`](Self::append), and [`Fault::Refused`] for an event with a sequence .
    ///
    /// # Cancel safety
    /// As [`append`](Self::append).
    async fn schedule(
        &self,
        db: &mut Self::Connection,
        events: &[Event],
        not_before: SystemTime,
    ) -> Result<(), StoreError>;

    /// [Schedules](Self::schedule) events for `delay` from now, by this process's clock.
    ///
    /// # Errors
    /// As [`schedule`](Self::schedule).
    ///
    /// # Cancel safety
    /// As [`append`](Self::append).
    async fn schedule_after(
        &self,
        db: &mut Self::Connection,
        events: &[Event],
        delay: Duration,
    ) -> Result<(), StoreError> {
        let too_long =
            || StoreError::new(Fault::Refused, "the delay is out of range; end it before the year 9999");
        self.schedule(db, events, SystemTime::now().checked_add(delay).ok_or_else(too_long)?).await
    }

    /// Deletes a [scheduled](Self::schedule) event in the connection's transaction, unless a relay has taken it.
    ///
    /// # Errors
    /// [`StoreError`]: roll the transaction back.
    ///
    /// # Cancel safety
    /// As [`append`](Self::append).
    async fn cancel(&self, db: &mut Self::Connection, id: &str) -> Result<Cancellation, StoreError>;

    /// Tells the relays that a transaction with events has committed, so that they publish before their next poll. Call it after
    /// your own commit; a consumer calls it for its handlers.
    ///
    /// It is only a hint, and returns at once.
    fn wake_relays(&self);

    /// Passes each [`wake_relays`](Self::wake_relays) on to a relay, until the future is dropped.
    async fn forward_wake_ups(&self, relay: WakeHandle);

    /// Leases the due events that match `wanted`, preferring those that have been due longest, and returns them in insertion
    /// order. It returns less than the limits allow only if it found nothing else to claim.
    ///
    /// For ordered destinations, an aggregate's first unpublished event is returned with the unleased events directly
    /// behind it. While the first is leased, waits for a retry or has failed, none of them is returned. Events with and without
    /// a sequence have one [order](crate::driver::publish_order).
    async fn claim(
        &self,
        token: &Token,
        lease: Duration,
        wanted: &ClaimRequest<'_>,
    ) -> Result<Vec<Claimed>, StoreError>;

    /// Inserts the events that [`claim`](Self::claim) would return into the broker's queues, and marks them as published, in one durable
    /// transaction. It leaves an event that the broker would refuse, and the later ones of its aggregate.
    ///
    /// Returns `None`, as by default, unless it has proved that the queues are in this database and it can write to them.
    async fn move_to_queues(
        &self,
        target: &MoveTarget,
        wanted: &ClaimRequest<'_>,
    ) -> Result<Option<Moved>, StoreError> {
        let _ = (target, wanted);
        Ok(None)
    }

    /// Ends the leases of relays whose process is known to have ended, and returns the number of their events. A relay calls it twice a
    /// second. By default no process is known to have ended, so every lease has to expire.
    async fn release_abandoned(&self) -> Result<usize, StoreError> {
        Ok(0)
    }

    /// Renews the lease of the events that `token` still holds to `lease` from now, and returns their number.
    async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError>;

    /// Marks the events that `token` still holds as published, and returns their number.
    async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError>;

    /// Releases the unpublished events that `token` still holds according to their verdicts, and returns their number.
    async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError>;

    /// Deletes up to `limit` events published more than `age` ago, and returns their number. Relays may prune
    /// concurrently.
    async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError>;

    /// Measures the unpublished events, with the scheduled ones that are due.
    async fn backlog(&self) -> Result<Backlog, StoreError>;

    /// Records a relay's heartbeat for operators.
    async fn record_heartbeat(&self, heartbeat: &RelayHeartbeat) -> Result<(), StoreError>;

    /// Returns the last heartbeat of each running relay, with which a relay compares its own broker.
    async fn running_relays(&self) -> Result<Vec<RelayHeartbeat>, StoreError>;

    /// Returns the latest heartbeat of any relay, running or not, which shows the broker that this outbox has used.
    async fn last_relay(&self) -> Result<Option<RelayHeartbeat>, StoreError>;

    /// Returns the subscriptions that the inbox in this database has recorded, which a relay requires.
    async fn recorded_consumers(&self) -> Result<Vec<RecordedConsumer>, StoreError>;

    /// Returns the database's time.
    async fn now(&self) -> Result<OffsetDateTime, StoreError>;

    /// Returns the record of a [required consumer](crate::Relay::require_route)'s route, or `None` if no check was recorded. A route is
    /// identified by its subscription's consumer and source.
    async fn route(&self, route: &Subscription) -> Result<Option<RouteRecord>, StoreError>;

    /// Durably records that a check found the route missing, and increments the record's version. Lowers its
    /// [`verified_at`](RouteRecord::verified_at) to `since`, which defaults to the current time.
    async fn record_missing(
        &self,
        route: &Subscription,
        since: Option<OffsetDateTime>,
    ) -> Result<(), StoreError>;

    /// Records that the route existed at `time` and that no event remains to be republished. Has no effect unless the record still
    /// has this version, or is still absent for `None`.
    async fn record_verified(
        &self,
        route: &Subscription,
        time: OffsetDateTime,
        version: Option<i64>,
    ) -> Result<(), StoreError>;

    /// Gives the current claims `grace` to end, and then invalidates the tokens of those that have not. Their events keep their
    /// lease, and are resent when it expires.
    async fn revoke_claims(&self, grace: Duration) -> Result<(), StoreError>;

    /// Makes up to `limit` events that were published within these times pending, oldest first and in their former place among the
    /// due events. Returns how many it found; less than `limit` means that none remains.
    async fn republish(
        &self,
        published: RangeInclusive<OffsetDateTime>,
        limit: usize,
    ) -> Result<usize, StoreError>;

    /// Like [`prune`](Self::prune), but deletes only events that were published before `time`.
    async fn prune_before(
        &self,
        time: OffsetDateTime,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError>;
}

/// An inbox store whose database also has an outbox.
pub trait HasOutbox {
    /// The outbox's store.
    type Outbox: OutboxStore;

    /// Returns the outbox, on the same connections.
    fn outbox(&self) -> Self::Outbox;
}

/// The result of [`OutboxStore::cancel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "the event may be published nevertheless"]
pub enum Cancellation {
    /// The event is never published, provided that the transaction commits.
    Cancelled,
    /// The event is no longer scheduled, or never was: it has been published or is about to be.
    TooLate,
    /// No event has this id. It was never committed, was already cancelled, or was published and pruned.
    NotFound,
}

/// Selects which due events a claim takes. Events directly behind a selected one in its aggregate come with it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClaimRequest<'a> {
    /// The maximum number of events.
    pub limit: usize,
    /// The claim stops once the [sizes](Claimed::size) of its events total this many bytes. The first is returned whatever its size.
    pub bytes: usize,
    /// An event with a larger payload is [oversized](Claimed::is_oversized).
    pub max_payload: usize,
    /// The publish order per destination.
    pub orders: &'a Orders,
    /// The destinations. Events directly behind a selected one come with it whatever their routing key.
    pub destinations: Destinations<'a>,
    /// `Some(true)` selects events that were refused before, `Some(false)` those that never were, and `None` both.
    pub refused: Option<bool>,
    /// Selects only events that became due within this time, to avoid rescanning a large blocked backlog. `None`: all.
    pub newer_than: Option<Duration>,
    /// Whether there is probably nothing to claim, so that a store should first find that out with a read-only query.
    pub is_poll: bool,
}

/// Bounded because a relay keeps claimed events in memory.
pub(crate) const BYTES: usize = 8 << 20;

/// An event is [oversized](Claimed::is_oversized) if it has more bytes than this besides its payload. Parsed headers take many times
/// their stored size.
pub const MAX_METADATA: usize = 4 << 20;

impl<'a> ClaimRequest<'a> {
    /// Selects up to `limit` due events or 8 MiB, for any destination.
    #[must_use]
    pub const fn new(limit: usize, orders: &'a Orders) -> Self {
        Self {
            limit,
            bytes: BYTES,
            max_payload: usize::MAX,
            orders,
            destinations: Destinations::Except(&[]),
            refused: None,
            newer_than: None,
            is_poll: false,
        }
    }

    /// Whether these events reach one of the limits.
    #[must_use]
    pub fn is_reached_by(&self, events: &[Claimed]) -> bool {
        let bytes: usize = events.iter().map(|event| event.size).sum();
        events.len() >= self.limit || bytes >= self.bytes
    }
}

/// A filter on destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destinations<'a> {
    /// All but these.
    Except(&'a [Place]),
    /// Only these.
    Only(&'a [Place]),
}

/// One destination, or all destinations with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    /// This name with this routing key.
    One(Destination),
    /// This name with any routing key.
    Named(String),
}

impl Place {
    /// Returns `true` if this includes `destination`.
    #[must_use]
    pub fn covers(&self, destination: &Destination) -> bool {
        match self {
            Self::One(one) => one == destination,
            Self::Named(name) => *name == destination.name,
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::One(one) => one.fmt(f),
            Self::Named(name) => write!(f, "{name}/*"),
        }
    }
}

impl<'a> Destinations<'a> {
    /// Returns the listed [`Place::One`] entries.
    pub fn ones(self) -> impl Iterator<Item = &'a Destination> {
        self.places().iter().filter_map(|place| match place {
            Place::One(one) => Some(one),
            Place::Named(_) => None,
        })
    }

    /// Returns the listed [`Place::Named`] entries.
    pub fn names(self) -> impl Iterator<Item = &'a str> {
        self.places().iter().filter_map(|place| match place {
            Place::One(_) => None,
            Place::Named(name) => Some(name.as_str()),
        })
    }

    const fn places(self) -> &'a [Place] {
        match self {
            Self::Except(places) | Self::Only(places) => places,
        }
    }

    /// Returns `true` for [`Only`](Self::Only).
    #[must_use]
    pub const fn is_only(self) -> bool {
        matches!(self, Self::Only(_))
    }
}

/// Identifies the holder of leased events. Each claim has its own token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Creates a token from a unique relay name and a claim number that the relay never reuses.
    #[must_use]
    pub fn new(relay: &str, claim: u64) -> Self {
        Self(format!("{relay}/{claim}"))
    }

    /// The start of every token of the relay with this [id](RelayHeartbeat::id).
    #[must_use]
    pub fn prefix_of(relay: &str) -> String {
        let random = relay.rsplit(':').next().unwrap_or(relay);
        // A claim stores it in every row, and a row that outgrows its page needs new index entries.
        format!("{random:.12}/")
    }

    /// Returns the token as it is stored.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// An event that a relay has leased.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Claimed {
    /// The event id.
    pub id: String,
    /// The sequence number within its aggregate.
    pub sequence: Option<i64>,
    /// The number of attempts that definitely failed.
    pub attempts: u32,
    /// The number of claims, including this one.
    pub claims: u32,
    /// The destination.
    pub destination: Destination,
    /// The message.
    pub message: Message,
    /// The stored size in bytes: the payload, the headers and the other columns that a producer sets.
    pub size: usize,
    /// Whether it exceeds [`ClaimRequest::max_payload`] or [`MAX_METADATA`]. The store has then left out what is too large, and the relay
    /// fails the event.
    pub is_oversized: bool,
}

impl Claimed {
    /// Creates an event that is claimed for the first time.
    #[must_use]
    pub fn new(id: impl Into<String>, destination: Destination, message: Message) -> Self {
        let id = id.into();
        let size = message.size();
        Self { id, sequence: None, attempts: 0, claims: 1, destination, message, size, is_oversized: false }
    }

    /// Returns the message to publish, with the event id and the sequence header. The key defaults to the aggregate id,
    /// so that an aggregate's events stay together.
    #[must_use]
    pub fn outgoing(&self) -> Outgoing {
        let mut message = self.message.clone();
        message.id = Some(self.id.clone().into());
        if let Some(sequence) = self.sequence {
            message.headers.set(header::SEQUENCE, sequence);
        }
        if message.key.is_none() {
            message.key = message.aggregate_id.clone().map(Into::into);
        }
        Outgoing::new(self.destination.clone(), message)
    }
}

/// An event that was not published, to be [put back](OutboxStore::put_back).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsent {
    /// The event id.
    pub id: String,
    /// What happens to it next.
    pub verdict: Verdict,
    /// The error, of any length and with any characters. `None` keeps the previous error.
    pub error: Option<String>,
}

impl Unsent {
    /// Creates an entry for an event whose publish returned an error.
    #[must_use]
    pub fn new(id: impl Into<String>, verdict: Verdict, error: impl Into<String>) -> Self {
        Self { id: id.into(), verdict, error: Some(error.into()) }
    }

    /// Creates an entry with [`Verdict::Behind`].
    #[must_use]
    pub fn behind(id: impl Into<String>) -> Self {
        Self { id: id.into(), verdict: Verdict::Behind, error: None }
    }
}

/// What happens to an event that was not published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The broker did not respond and may have stored it. It is resent and costs no attempt.
    Unanswered {
        /// The minimum delay. With zero, the event keeps its place among the due events.
        after: Duration,
    },
    /// The broker refused it but may accept it later. Costs an attempt.
    Refused {
        /// The minimum delay.
        after: Duration,
    },
    /// The broker refused it permanently or too often. Costs an attempt; it stays until an operator retries or discards
    /// it.
    Failed,
    /// It was not sent, for example because an earlier event of its aggregate was not published. It stays due as
    /// before.
    Behind,
}

/// A summary of the unpublished events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The number of events that are still to be published.
    pub pending: u64,
    /// The number of failed events, which need an operator.
    pub failed: u64,
    /// The longest wait of any event: since it became due or, if it was postponed, since it occurred. Zero if no event
    /// is waiting or all are in flight.
    pub oldest: Duration,
}

impl Backlog {
    /// Creates a summary.
    #[must_use]
    pub const fn new(pending: u64, failed: u64, oldest: Duration) -> Self {
        Self { pending, failed, oldest }
    }
}

#[cfg(test)]
mod tests;
