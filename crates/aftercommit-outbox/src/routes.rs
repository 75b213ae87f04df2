//! The record with which relays republish the events that a [required consumer](crate::Relay::require_route) may have missed.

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
