//! The record with which relays republish the events that a [required consumer](crate::Relay::require_route) may have missed.

use aftercommit_core::{Binding, BrokerIdentity, Subscription};
use time::OffsetDateTime;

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

/// A subscription that the inbox has recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordedConsumer {
    /// Its source and bindings, with their topic prefix.
    pub subscription: Subscription,
    /// The broker that has them.
    pub broker: BrokerIdentity,
    /// The bindings that were removed because its program has dropped them.
    pub removed_bindings: Vec<Binding>,
    /// Whether it has a responsive instance.
    pub is_running: bool,
    /// Whether it has reported the loss of its source, and no operator has acknowledged that.
    pub has_lost_source: bool,
}

impl RecordedConsumer {
    /// Describes a stopped consumer.
    #[must_use]
    pub const fn new(subscription: Subscription, broker: BrokerIdentity) -> Self {
        Self { subscription, broker, removed_bindings: Vec::new(), is_running: false, has_lost_source: false }
    }
}
