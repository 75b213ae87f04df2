//! Fault injection for outbox stores.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use time::OffsetDateTime;

use aftercommit_core::driver::facts::RelayHeartbeat;
use aftercommit_core::{Fault, StoreError, Subscription};
use aftercommit_outbox::driver::routes::RouteRecord;
use aftercommit_outbox::driver::{Backlog, ClaimRequest, Claimed, Token, Unsent, WakeHandle};
use aftercommit_outbox::{Cancellation, Event, OutboxStore};

use super::script::{Injected, Script, Seam};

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

#[async_trait]
impl<S: OutboxStore> OutboxStore for FaultyOutbox<S> {
    type Connection = S::Connection;

    fn product(&self) -> &'static str {
        self.inner.product()
    }

    async fn check(&self) -> Result<(), StoreError> {
        self.inner.check().await
    }

    async fn append(&self, db: &mut S::Connection, events: &[Event]) -> Result<(), StoreError> {
        self.inner.append(db, events).await
    }

    async fn schedule(
        &self,
        db: &mut S::Connection,
        events: &[Event],
        not_before: SystemTime,
    ) -> Result<(), StoreError> {
        self.inner.schedule(db, events, not_before).await
    }

    async fn cancel(&self, db: &mut S::Connection, id: &str) -> Result<Cancellation, StoreError> {
        self.inner.cancel(db, id).await
    }

    fn wake_relays(&self) {
        self.inner.wake_relays();
    }

    async fn forward_wake_ups(&self, relay: WakeHandle) {
        self.inner.forward_wake_ups(relay).await;
    }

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

    async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError> {
        self.inner.put_back(token, events).await
    }

    async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError> {
        self.inner.prune(age, limit).await
    }

    async fn backlog(&self) -> Result<Backlog, StoreError> {
        self.inner.backlog().await
    }

    async fn record_heartbeat(&self, heartbeat: &RelayHeartbeat) -> Result<(), StoreError> {
        self.inner.record_heartbeat(heartbeat).await
    }

    async fn last_relay(&self) -> Result<Option<RelayHeartbeat>, StoreError> {
        self.inner.last_relay().await
    }

    async fn running_relays(&self) -> Result<Vec<RelayHeartbeat>, StoreError> {
        self.inner.running_relays().await
    }

    async fn now(&self) -> Result<OffsetDateTime, StoreError> {
        self.inner.now().await
    }

    async fn route(&self, route: &Subscription) -> Result<Option<RouteRecord>, StoreError> {
        self.inner.route(route).await
    }

    async fn record_missing(
        &self,
        route: &Subscription,
        since: Option<OffsetDateTime>,
    ) -> Result<(), StoreError> {
        self.inner.record_missing(route, since).await
    }

    async fn record_verified(
        &self,
        route: &Subscription,
        time: OffsetDateTime,
        version: Option<i64>,
    ) -> Result<(), StoreError> {
        self.inner.record_verified(route, time, version).await
    }

    async fn revoke_claims(&self, grace: Duration) -> Result<(), StoreError> {
        self.inner.revoke_claims(grace).await
    }

    async fn republish(
        &self,
        published: RangeInclusive<OffsetDateTime>,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.inner.republish(published, limit).await
    }

    async fn prune_before(
        &self,
        time: OffsetDateTime,
        age: Duration,
        limit: usize,
    ) -> Result<usize, StoreError> {
        self.inner.prune_before(time, age, limit).await
    }
}
