//! The interface between the relay and its stores, and what else aftercommit's own crates use of it.
//!
//! **This module is exempt from semver:** any release may change it.
//!
//! A store implements [`OutboxStore`](crate::OutboxStore) and [`OutboxAdmin`](crate::OutboxAdmin) with these types. The crate
//! `aftercommit-conformance` tests it.

use aftercommit_core::{BoxFuture, Broker, ConfigError};

pub use crate::moves::{MoveTarget, Moved};
pub use crate::order::{Queued, publish_order};
pub use crate::relay::running::WakeHandle;
pub use crate::sender::ordering::in_publish_order;
pub use crate::store::{
    Backlog, ClaimRequest, Claimed, Destinations, HasOutbox, MAX_METADATA, Place, Token, Unsent, Verdict,
};

/// Checks a relay's settings as its start does, without a server. `prefix` is the one that its service gives it.
///
/// # Errors
/// [`ConfigError`] for the first setting that is invalid.
pub fn check_settings<S: crate::OutboxStore>(
    relay: &crate::Relay<S>,
    prefix: &str,
) -> Result<(), ConfigError> {
    let own = &relay.settings.topic_prefix;
    if !own.is_empty() && !prefix.is_empty() && own != prefix {
        let reason =
            format!("the relay has {own:?}, and its service {prefix:?}; set only Service::topic_prefix");
        return Err(ConfigError::Invalid { what: "the topic prefix", reason });
    }
    relay.settings.check()
}

/// Fails as a relay's start does if a running relay takes its events to another broker.
pub fn check_other_relays<S: crate::OutboxStore>(
    relay: &crate::Relay<S>,
    broker: &dyn Broker,
) -> BoxFuture<'static, Result<(), crate::RelayError>> {
    crate::relay::other_relays::check(relay.store.clone(), relay.settings.target(broker))
}

/// What a test service needs to control the recurring events.
pub mod recurring {
    use aftercommit_core::StoreError;
    use time::OffsetDateTime;

    use crate::{OutboxStore, Recurring, Relay};

    /// Removes the relay's recurring events, and returns them.
    pub fn take<S: OutboxStore>(relay: &mut Relay<S>) -> Vec<Recurring> {
        std::mem::take(&mut relay.settings.recurring)
    }

    /// Appends the next occurrence before its time, and returns that time.
    ///
    /// # Errors
    /// [`StoreError`] if a statement fails.
    ///
    /// # Cancel safety
    /// The change is atomic.
    pub async fn append_next(
        store: &impl OutboxStore,
        recurring: &Recurring,
    ) -> Result<OffsetDateTime, StoreError> {
        crate::relay::occurrences::append_next(store, recurring).await
    }
}

/// The record with which relays republish the events that a required consumer may have missed.
pub mod routes {
    pub use crate::routes::{RecordedConsumer, RouteRecord};
}

/// The columns that a repeated event must share with the stored one, besides its sequence. Its headers and times differ on each run.
pub const CONTENT_COLUMNS: [&str; 8] = [
    "event_id",
    "aggregate_id",
    "event_type",
    "schema_version",
    "destination",
    "routing_key",
    "partition_key",
    "payload",
];
