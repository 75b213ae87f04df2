//! An outbox store with one deliberate defect, to verify that the suite detects it.

mod sandbox;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit_core::driver::facts::{RecurringRecord, RelayHeartbeat};
use aftercommit_core::{BoxError, Fault, Headers, StoreError, Subscription};
use aftercommit_outbox::driver::routes::{RecordedConsumer, RouteRecord};
use aftercommit_outbox::driver::{
    Backlog, ClaimRequest, Claimed, Destinations, Token, Unsent, Verdict, WakeHandle,
};
use aftercommit_outbox::{Cancellation, Event, Order, Orders, OutboxStore};
use parking_lot::{Mutex, MutexGuard};
use time::OffsetDateTime;

use super::sandbox::OutboxSandbox;
use crate::case::defects;
use crate::forward::forward;
pub use sandbox::BrokenFixture;

defects! {
    /// A claim returns at most 1,000 events, whatever the requested limit.
    ClaimsFew,
    /// Errors from `append` are reported as success.
    SwallowsRefusals,
    /// Events survive a rollback.
    OutlivesRollbacks,
    /// Headers are dropped.
    LosesHeaders,
    /// A claim ignores its byte limit.
    ClaimsAnySize,
    /// Events under a live lease are claimed again.
    ClaimsHeld,
    /// A cursor skips events that commit later than their neighbours.
    PassesOverLatecomers,
    /// Leases never expire.
    HoldsForEver,
    /// Leases expire early.
    HoldsTooShort,
    /// A claim ignores its age filter.
    ClaimsOld,
    /// A claim ignores its filter on refused events.
    ClaimsRefused,
    /// A claim ignores its destination filter.
    ClaimsAnywhere,
    /// Claimed events are returned in reverse order.
    TurnsOrderRound,
    /// The claim count is always 1.
    CountsNoClaims,
    /// Events of one aggregate can be claimed concurrently.
    ForgetsOrder,
    /// Strict ordering applies even where it is turned off.
    OrdersAll,
    /// Aggregate ids are compared case-insensitively.
    FoldsCase,
    /// An aggregate's events wait for its events to other destinations.
    MixesDestinations,
    /// A stale holder can mark another holder's events as published.
    CompletesAnything,
    /// A stale holder can put back another holder's events.
    PutsBackAnything,
    /// A stale holder can renew another holder's lease.
    RenewsAnything,
    /// Renewal has no effect.
    RenewsNothing,
    /// An unanswered publish counts as an attempt.
    CountsSilence,
    /// A refusal does not count as an attempt.
    CountsNoRefusals,
    /// An unanswered event loses its position in the queue.
    LosesPlaces,
    /// Failed events are retried.
    RetriesFailed,
    /// The last error is not stored.
    LosesTexts,
    /// Pruning deletes recently published events.
    PrunesYoung,
    /// Pruning deletes unpublished events.
    PrunesUnpublished,
    /// Pruning ignores its batch limit.
    PrunesWithoutEnd,
    /// The backlog is always reported as empty.
    SeesNoBacklog,
}

impl Broken {
    /// Distorts the lease duration.
    fn lease(self, lease: Duration) -> Duration {
        match self {
            Self::HoldsForEver => lease * 1000,
            Self::HoldsTooShort => lease / 4,
            _ => lease,
        }
    }

    /// Distorts a claim request. `other` is storage for replacement orders.
    fn distort_request<'a>(self, request: &ClaimRequest<'a>, other: &'a mut Orders) -> ClaimRequest<'a> {
        let mut request = *request;
        match self {
            Self::ClaimsFew => request.limit = request.limit.min(1000),
            Self::ClaimsAnySize => request.bytes = usize::MAX,
            Self::ClaimsOld => request.newer_than = None,
            Self::ClaimsRefused => request.refused = None,
            Self::ClaimsAnywhere => request.destinations = Destinations::Except(&[]),
            Self::ForgetsOrder => {
                *other = Orders::all(Order::None);
                request.orders = other;
            }
            Self::OrdersAll => request.orders = other,
            _ => {}
        }
        request
    }

    /// Distorts the result of a claim.
    fn distort_claim(self, events: &mut Vec<Claimed>) {
        let mut first = BTreeMap::new();
        match self {
            Self::LosesHeaders => events.iter_mut().for_each(|event| event.message.headers = Headers::new()),
            Self::CountsNoClaims => events.iter_mut().for_each(|event| event.claims = 1),
            Self::TurnsOrderRound => events.reverse(),
            Self::FoldsCase => events.retain(|event| {
                let Some(aggregate) = event.message.aggregate_id.clone() else { return true };
                *first.entry(aggregate.to_lowercase()).or_insert_with(|| aggregate.clone()) == aggregate
            }),
            Self::MixesDestinations => events.retain(|event| {
                let Some(aggregate) = event.message.aggregate_id.clone() else { return true };
                let destination = &event.destination.name;
                first.entry(aggregate).or_insert_with(|| destination.clone()) == destination
            }),
            _ => {}
        }
    }

    /// Distorts the record of an unpublished event.
    fn distort_unsent(self, event: &Unsent) -> Unsent {
        let mut event = event.clone();
        event.verdict = match (self, event.verdict) {
            (Self::CountsSilence, Verdict::Unanswered { after }) => Verdict::Refused { after },
            (Self::CountsNoRefusals, Verdict::Refused { after }) => Verdict::Unanswered { after },
            (Self::LosesPlaces, Verdict::Unanswered { after }) => {
                Verdict::Unanswered { after: after.max(Duration::from_millis(1)) }
            }
            (Self::RetriesFailed, Verdict::Failed) => Verdict::Refused { after: Duration::ZERO },
            (_, verdict) => verdict,
        };
        if self == Self::LosesTexts {
            event.error = Some(String::new());
        }
        event
    }
}

/// Wraps an outbox store and introduces one defect.
pub struct BrokenOutbox<S: OutboxStore> {
    inner: S,
    broken: Broken,
    sandbox: Arc<dyn OutboxSandbox<S>>,
    shared: Arc<Mutex<SharedState>>,
    /// Serialises claims that use the cursor. Concurrent ones would lose events nondeterministically.
    reading: tokio::sync::Mutex<()>,
}

/// State shared by all stores of a sandbox.
#[derive(Debug, Default)]
struct SharedState {
    appended: Vec<Event>,
    holders: BTreeMap<String, Token>,
    /// The cursor: the last claimed event in insertion order.
    last: Option<String>,
}

impl<S: OutboxStore> BrokenOutbox<S> {
    fn shared(&self) -> MutexGuard<'_, SharedState> {
        self.shared.lock()
    }

    fn holder(&self, id: &str, token: &Token) -> Token {
        self.shared().holders.get(id).unwrap_or(token).clone()
    }

    async fn ids(&self) -> Result<Vec<String>, BoxError> {
        Ok(self.sandbox.rows().await?.into_iter().map(|row| row.id).collect())
    }

    /// Inserts the events that were rolled back.
    async fn restore_rolled_back(&self) -> Result<(), BoxError> {
        let stored = self.ids().await?;
        let mut rolled_back = std::mem::take(&mut self.shared().appended);
        rolled_back.retain(|event| !stored.iter().any(|id| id == event.id().as_str()));
        let mut writer = self.sandbox.writer(true).await?;
        self.inner.append(writer.connection(), &rolled_back).await?;
        writer.end(true).await
    }

    async fn skip_late(&self, events: &mut Vec<Claimed>) -> Result<(), BoxError> {
        let ids = self.ids().await?;
        let position = |id: &str| ids.iter().position(|stored| stored == id);
        let last = self.shared().last.as_deref().and_then(position);
        events.retain(|event| position(&event.id) > last);
        if let Some(event) = events.last() {
            self.shared().last = Some(event.id.clone());
        }
        Ok(())
    }
}

fn sandbox_error(error: BoxError) -> StoreError {
    StoreError::new(Fault::Unavailable, "the sandbox of a broken outbox failed").with_source(error)
}

forward! {
    [impl<S: OutboxStore> OutboxStore for BrokenOutbox<S>] {
        type Connection = S::Connection;

        async fn append(&self, db: &mut S::Connection, events: &[Event]) -> Result<(), StoreError> {
            let result = self.inner.append(db, events).await;
            match self.broken {
                Broken::SwallowsRefusals => return Ok(()),
                Broken::OutlivesRollbacks if result.is_ok() => {
                    self.shared().appended.extend_from_slice(events);
                }
                _ => {}
            }
            result
        }

        async fn claim(
            &self,
            token: &Token,
            lease: Duration,
            request: &ClaimRequest<'_>,
        ) -> Result<Vec<Claimed>, StoreError> {
            match self.broken {
                Broken::OutlivesRollbacks => self.restore_rolled_back().await.map_err(sandbox_error)?,
                Broken::ClaimsHeld => self.sandbox.pass(2 * lease).await.map_err(sandbox_error)?,
                _ => {}
            }
            let _guard = match self.broken {
                Broken::PassesOverLatecomers => Some(self.reading.lock().await),
                _ => None,
            };
            let mut other = Orders::default();
            let request = self.broken.distort_request(request, &mut other);
            let mut events = self.inner.claim(token, self.broken.lease(lease), &request).await?;
            self.shared().holders.extend(events.iter().map(|event| (event.id.clone(), token.clone())));
            if self.broken == Broken::PassesOverLatecomers {
                self.skip_late(&mut events).await.map_err(sandbox_error)?;
            }
            self.broken.distort_claim(&mut events);
            Ok(events)
        }

        async fn renew(&self, token: &Token, ids: &[&str], lease: Duration) -> Result<usize, StoreError> {
            match self.broken {
                Broken::RenewsNothing => Ok(ids.len()),
                Broken::RenewsAnything => {
                    let mut renewed = 0;
                    for id in ids {
                        renewed += self.inner.renew(&self.holder(id, token), &[id], lease).await?;
                    }
                    Ok(renewed)
                }
                _ => self.inner.renew(token, ids, lease).await,
            }
        }

        async fn complete(&self, token: &Token, ids: &[&str]) -> Result<usize, StoreError> {
            if self.broken != Broken::CompletesAnything {
                return self.inner.complete(token, ids).await;
            }
            let mut completed = 0;
            for id in ids {
                completed += self.inner.complete(&self.holder(id, token), &[id]).await?;
            }
            Ok(completed)
        }

        async fn put_back(&self, token: &Token, events: &[Unsent]) -> Result<usize, StoreError> {
            let events: Vec<_> = events.iter().map(|event| self.broken.distort_unsent(event)).collect();
            if self.broken != Broken::PutsBackAnything {
                return self.inner.put_back(token, &events).await;
            }
            let mut put_back = 0;
            for event in events {
                put_back += self.inner.put_back(&self.holder(&event.id, token), &[event]).await?;
            }
            Ok(put_back)
        }

        async fn prune(&self, age: Duration, limit: usize) -> Result<usize, StoreError> {
            match self.broken {
                Broken::PrunesYoung => self.sandbox.pass(2 * age).await.map_err(sandbox_error)?,
                Broken::PrunesUnpublished => {
                    let token = Token::new("broken", 0);
                    let orders = Orders::all(Order::None);
                    let left = self.inner.claim(&token, age, &ClaimRequest::new(limit, &orders)).await?;
                    let ids: Vec<_> = left.iter().map(|event| event.id.as_str()).collect();
                    self.inner.complete(&token, &ids).await?;
                }
                _ => {}
            }
            let limit = if self.broken == Broken::PrunesWithoutEnd { usize::MAX } else { limit };
            self.inner.prune(age, limit).await
        }

        async fn backlog(&self) -> Result<Backlog, StoreError> {
            match self.broken {
                Broken::SeesNoBacklog => Ok(Backlog::default()),
                _ => self.inner.backlog().await,
            }
        }
    }

    to self.inner;
    fn product(&self) -> &'static str;
    fn wake_relays(&self);
    async fn check(&self) -> Result<(), StoreError>;
    async fn schedule(
        &self,
        db: &mut S::Connection,
        events: &[Event],
        not_before: SystemTime,
    ) -> Result<(), StoreError>;
    async fn cancel(&self, db: &mut S::Connection, id: &str) -> Result<Cancellation, StoreError>;
    async fn forward_wake_ups(&self, relay: WakeHandle);
    async fn record_heartbeat(&self, heartbeat: &RelayHeartbeat) -> Result<(), StoreError>;
    async fn recorded_consumers(&self) -> Result<Vec<RecordedConsumer>, StoreError>;
    async fn running_relays(&self) -> Result<Vec<RelayHeartbeat>, StoreError>;
    async fn last_relay(&self) -> Result<Option<RelayHeartbeat>, StoreError>;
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

impl<S: OutboxStore> std::fmt::Debug for BrokenOutbox<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokenOutbox").field("broken", &self.broken).finish_non_exhaustive()
    }
}
