//! What the checks of one route have found, and the repair of a gap.
//!
//! A *gap* begins with the last good check before one that finds the route missing. It ends when a later good check has made every
//! event pending that was published or in flight since. The store's record shares this between relays and across restarts.
//!
//! Every destination is republished, because a broker can route from one exchange to another.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::chain;
use aftercommit_core::{StoreError, Subscription};
use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;

use crate::metrics::Metrics;
use crate::routes::RouteRecord;
use crate::store::erased::AnyOutbox;

/// Events made pending per statement; small, to keep locks short.
const BATCH: usize = 1000;

/// How long batches in flight get to record their results. The events of a later one wait for their lease to expire.
const GRACE: Duration = Duration::from_secs(2);

/// How often a good check is recorded while the relay publishes nothing. An older record then republishes the same events.
const IDLE_RECORD_INTERVAL: Duration = Duration::from_mins(10);

pub(super) struct History {
    store: Arc<dyn AnyOutbox>,
    route: Subscription,
    metrics: Metrics,
    /// When the last good check began, or else when this relay first checked.
    verified_at: Option<OffsetDateTime>,
    /// Older events are not republished.
    max_age: Option<Duration>,
    gap: Gap,
    /// The last good check that this relay has recorded.
    recorded: Option<Snapshot>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Gap {
    None,
    /// Only this process knows of it.
    Unrecorded,
    Recorded,
}

/// The store's state before a check.
#[derive(Clone, Copy)]
pub(super) struct Snapshot {
    time: OffsetDateTime,
    version: Option<i64>,
    /// How many events this relay had published.
    published: u64,
}

impl Snapshot {
    /// Whether recording the `later` check would change nothing that matters.
    fn covers(self, later: Self) -> bool {
        let is_recent = later.time < self.time + IDLE_RECORD_INTERVAL;
        let is_unchanged =
            later.version.is_some() && (later.version, later.published) == (self.version, self.published);
        is_recent && is_unchanged
    }
}

impl History {
    pub(super) const fn new(
        store: Arc<dyn AnyOutbox>,
        route: Subscription,
        metrics: Metrics,
        max_age: Option<Duration>,
    ) -> Self {
        Self { store, route, metrics, verified_at: None, max_age, gap: Gap::None, recorded: None }
    }

    pub(super) const fn verified_at(&self) -> Option<OffsetDateTime> {
        self.verified_at
    }

    pub(super) fn has_gap(&self) -> bool {
        self.gap != Gap::None
    }

    pub(super) const fn open_gap(&mut self) {
        self.gap = Gap::Unrecorded;
    }

    /// The record gets this relay's last good check, because another relay may have recorded a later one after the route came back.
    pub(super) async fn record_gap(&mut self) -> Result<(), StoreError> {
        if self.gap == Gap::Unrecorded {
            self.store.record_missing(&self.route, self.verified_at).await?;
            self.gap = Gap::Recorded;
        }
        Ok(())
    }

    /// Adopts what the other relays have recorded.
    pub(super) async fn load(&mut self) -> Result<Snapshot, StoreError> {
        self.record_gap().await?;
        let record = self.store.route(&self.route).await?;
        if let Some(RouteRecord { verified_at, is_missing, .. }) = record {
            self.verified_at = Some(verified_at);
            self.gap = if is_missing { Gap::Recorded } else { Gap::None };
        }
        let published = self.metrics.published_total();
        let time = self.store.now().await?;
        self.verified_at.get_or_insert(time);
        Ok(Snapshot { time, version: record.map(|record| record.version), published })
    }

    /// Follows a good check. A gap remains if the relay stops, or if another relay has found the route missing since `before`.
    pub(super) async fn verify(
        &mut self,
        before: Snapshot,
        stop: &CancellationToken,
    ) -> Result<(), StoreError> {
        if self.has_gap() {
            self.recorded = None;
            // Another relay may have closed the gap during the check, and be publishing its events.
            let is_current = self.load().await?.version == before.version;
            if !is_current {
                return Ok(());
            }
            if self.has_gap() {
                let is_complete = self.republish(stop).await?;
                if !is_complete {
                    return Ok(());
                }
            }
        }
        if !self.recorded.is_some_and(|recorded| recorded.covers(before)) {
            self.store.record_verified(&self.route, before.time, before.version).await?;
            self.recorded = Some(before);
        }
        self.verified_at = Some(before.time);
        self.gap = Gap::None;
        Ok(())
    }

    /// Returns `false` if the relay stopped first.
    async fn republish(&self, stop: &CancellationToken) -> Result<bool, StoreError> {
        // An event in flight may have been sent before the route was back, and be marked as published at any later time.
        self.store.revoke_claims(GRACE).await?;
        let until = self.store.now().await?;
        let mut since = self.verified_at.unwrap_or(until);
        if let Some(oldest) = self.max_age.map(|age| until - age).filter(|oldest| since < *oldest) {
            tracing::error!(
                consumer = self.route.consumer.as_str(),
                %since,
                until = %oldest,
                "a consumer may have missed events that are too old to be republished, because other consumers may have pruned their \
                 inbox records; the outbox keeps them until that consumer's loss is acknowledged"
            );
            since = oldest;
        }
        let mut events = 0;
        while !stop.is_cancelled() {
            let found = self.store.republish(since..=until, BATCH).await?;
            self.metrics.republished(found);
            events += found;
            if found < BATCH {
                tracing::warn!(
                    consumer = self.route.consumer.as_str(),
                    events,
                    %since,
                    "a required consumer's route is back; republishing the events since its last good check"
                );
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// At shutdown, reports a gap that no other relay will know of.
    pub(super) async fn close(&mut self) {
        if let Err(error) = self.record_gap().await {
            tracing::error!(
                consumer = self.route.consumer.as_str(),
                since = self.verified_at.map(tracing::field::display),
                error = chain(&error),
                "stopping without a record of a missing route; once it is back, republish the events that were published since this time"
            );
        }
    }
}
