//! The database interface for producers and relays.

mod claim;
pub(crate) mod erased;

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use aftercommit_core::driver::facts::{RecurringRecord, RelayHeartbeat};
use aftercommit_core::{Fault, StoreError, Subscription};
use async_trait::async_trait;
use time::OffsetDateTime;

pub(crate) use self::claim::BYTES;
pub use self::claim::{ClaimRequest, Claimed, Destinations, MAX_METADATA, Place, Token, Unsent, Verdict};
use crate::event::Event;
use crate::moves::{MoveTarget, Moved};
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
    /// So is one that [asks for it](Event::skip_if_exists), with any content.
    ///
    /// # Errors
    /// [`Fault::Refused`] outside a transaction, or for any other [duplicate](StoreError::duplicate) id or a duplicate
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
    /// As [`append`](Self::append), and [`Fault::Refused`] for an event with a sequence.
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

    /// Returns the records of the [recurring events](crate::Recurring), sorted by name.
    async fn recurring(&self) -> Result<Vec<RecurringRecord>, StoreError>;

    /// Replaces a recurring event's record and appends its occurrences, in one durable transaction. It skips an event whose id the
    /// outbox has. Has no effect, and returns `false`, unless the record still has the definition and next time of `from`, or is still
    /// absent for `None`.
    async fn advance_recurring(
        &self,
        from: Option<&RecurringRecord>,
        to: &RecurringRecord,
        events: &[Event],
    ) -> Result<bool, StoreError>;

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
