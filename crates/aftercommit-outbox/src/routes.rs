//! The database interface with which relays republish the events that a [required consumer](crate::Relay::require_route) may have
//! missed. Only the author of an [`OutboxStore`](crate::OutboxStore) needs it.

use std::ops::RangeInclusive;
use std::time::Duration;

use aftercommit_core::{StoreError, Subscription};
use async_trait::async_trait;
use time::OffsetDateTime;

/// Records the checks of each route, and makes published events pending again.
///
/// A route is identified by its subscription's consumer and source. All times are the database's.
///
/// # Errors
/// After a [`StoreError`] a write may or may not have taken effect, and repeating it is safe. The methods that take a subscription
/// fail with [`Fault::Schema`](aftercommit_core::Fault::Schema) if their table is missing or not accessible; the others still work then.
///
/// # Cancel safety
/// A cancelled call may have had part of its effect. Repeating it is safe.
#[async_trait]
pub trait RouteStore: Send + Sync {
    /// Returns the current time.
    async fn now(&self) -> Result<OffsetDateTime, StoreError>;

    /// Returns the route's record, or `None` if no check was recorded.
    async fn read(&self, route: &Subscription) -> Result<Option<RouteRecord>, StoreError>;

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

    /// Like [`OutboxStore::prune`](crate::OutboxStore::prune), but deletes only events that were published before `time`.
    async fn prune_before(
        &self,
        time: OffsetDateTime,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError>;
}

/// What the relays' checks have found for one route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteRecord {
    /// When the last good check began. Events that were published since may have missed the consumer.
    pub verified_at: OffsetDateTime,
    /// Whether a check has found the route missing since, so that those events must be republished.
    pub is_missing: bool,
    /// The number of checks that have found the route missing.
    pub version: i64,
}

impl RouteRecord {
    /// Creates a record.
    #[must_use]
    pub const fn new(verified_at: OffsetDateTime, is_missing: bool, version: i64) -> Self {
        Self { verified_at, is_missing, version }
    }
}
