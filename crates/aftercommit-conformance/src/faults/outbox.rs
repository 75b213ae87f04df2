//! Fault injection for outbox stores.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use time::OffsetDateTime;

use aftercommit_core::driver::facts::{RecurringRecord, RelayHeartbeat};
use aftercommit_core::{Fault, StoreError, Subscription};
use aftercommit_outbox::driver::routes::{RecordedConsumer, RouteRecord};
use aftercommit_outbox::driver::{Backlog, ClaimRequest, Claimed, Token, Unsent, WakeHandle};
use aftercommit_outbox::{Cancellation, Event, OutboxStore};

use super::script::{Injected, Script, Seam};
use crate::forward::forward;

/// An outbox whose claims, renewals and completions go through a [`Script`].
#[derive(Debug)]
pub struct FaultyOutbox<S> {
    inner: S,
    script: Script,
}

impl<S> FaultyOutbox<S> {
    /// Wraps an outbox.
    #[must_use]
    pub const fn new(inner: S, script: Script) -> Self {
        Self { inner, script }
    }
}

fn unavailable(injected: Injected) -> StoreError {
    StoreError::new(Fault::Unavailable, injected.to_string())
}

forward! {
    [impl<S: OutboxStore> OutboxStore for FaultyOutbox<S>] {
        type Connection = S::Connection;

        async fn claim(
            &self,
            token: &Token,
            lease: Duration,
            wanted: &ClaimRequest<'_>,
        ) -> Result<Vec<Claimed>, StoreError> {
            let seam = if wanted.refused == Some(true) { Seam::ClaimRefused } else { Seam::Claim };
            self.script.across(seam, self.inner.claim(token, lease, wanted), unavailable).await
        }

        async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError> {
            self.script.across(Seam::Renew, self.inner.renew(token, ids, lease), unavailable).await
        }

        async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError> {
            self.script.across(Seam::Complete, self.inner.complete(token, ids), unavailable).await
        }
    }

    to self.inner;
    fn product(&self) -> &'static str;
    fn wake_relays(&self);
    async fn check(&self) -> Result<(), StoreError>;
    async fn append(&self, db: &mut S::Connection, events: &[Event]) -> Result<(), StoreError>;
    async fn schedule(
        &self,
        db: &mut S::Connection,
        events: &[Event],
        not_before: SystemTime,
    ) -> Result<(), StoreError>;
    async fn cancel(&self, db: &mut S::Connection, id: &str) -> Result<Cancellation, StoreError>;
    async fn forward_wake_ups(&self, relay: WakeHandle);
    async fn release_abandoned(&self) -> Result<usize, StoreError>;
    async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError>;
    async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError>;
    async fn backlog(&self) -> Result<Backlog, StoreError>;
    async fn record_heartbeat(&self, heartbeat: &RelayHeartbeat) -> Result<(), StoreError>;
    async fn last_relay(&self) -> Result<Option<RelayHeartbeat>, StoreError>;
    async fn recorded_consumers(&self) -> Result<Vec<RecordedConsumer>, StoreError>;
    async fn running_relays(&self) -> Result<Vec<RelayHeartbeat>, StoreError>;
    async fn now(&self) -> Result<OffsetDateTime, StoreError>;
    async fn route(&self, route: &Subscription) -> Result<Option<RouteRecord>, StoreError>;
    async fn record_missing(
        &self,
        route: &Subscription,
        since: Option<OffsetDateTime>,
    ) -> Result<(), StoreError>;
    async fn record_verified(
        &self,
        route: &Subscription,
        time: OffsetDateTime,
        version: Option<i64>,
    ) -> Result<(), StoreError>;
    async fn revoke_claims(&self, grace: Duration) -> Result<(), StoreError>;
    async fn republish(
        &self,
        published: RangeInclusive<OffsetDateTime>,
        limit: usize,
    ) -> Result<usize, StoreError>;
    async fn recurring(&self) -> Result<Vec<RecurringRecord>, StoreError>;
    async fn advance_recurring(
        &self,
        from: Option<&RecurringRecord>,
        to: &RecurringRecord,
        events: &[Event],
    ) -> Result<bool, StoreError>;
    async fn prune_before(
        &self,
        time: OffsetDateTime,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError>;
}
