//! Claims due events from the store.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::target::DestinationLimit;
use tokio::time::Instant;

use crate::lane::Lane;
use crate::lane::kind::LaneKind;
use crate::moves::Moved;
use crate::store::{ClaimRequest, Claimed, Destinations, Place, Token};

/// What a lane has taken from the outbox.
#[derive(Default)]
pub(super) struct Taken {
    /// The events to publish.
    pub(super) claimed: Vec<Claimed>,
    /// The number of events that the store has moved to the broker's queues.
    pub(super) moved: usize,
    /// Whether a limit was reached.
    is_full: bool,
}

impl Lane {
    /// Updates the stalled destinations. A change makes older events claimable, so it forces a full scan.
    pub(super) fn refresh_stalled(&mut self) {
        let stalled = self.sender.stalled().all();
        if stalled != self.stalled {
            self.stalled = stalled;
            self.scan.reset();
            if self.sender.is_for_stalled() {
                self.sender.stalled().log_new();
            }
        }
    }

    /// `may_move` allows the store to move events to the broker's queues instead.
    pub(super) async fn claim(
        &mut self,
        token: &Token,
        limit: usize,
        newer_than: Option<Duration>,
        may_move: bool,
    ) -> Result<Taken, StoreError> {
        let started = Instant::now();
        let settings = Arc::clone(&self.settings);
        let mut wanted = ClaimRequest::new(limit, &settings.orders);
        wanted.newer_than = newer_than;
        wanted.max_payload = self.sender.max_payload();
        // A query cannot show that writes succeed again.
        wanted.is_poll = std::mem::take(&mut self.is_drained) && self.store.signal.is_up();
        wanted.refused = match self.kind {
            LaneKind::Fresh => Some(false),
            LaneKind::Retry => Some(true),
            LaneKind::All => None,
        };
        let mut places = self.stalled_places();
        let taken = if self.sender.is_for_stalled() {
            self.claim_stalled(token, wanted, &places).await?
        } else {
            let listed = settings.destinations.names().iter().cloned().map(Place::Named);
            if settings.destinations.is_only() {
                places = listed.filter(|place| !places.contains(place)).collect();
                wanted.destinations = Destinations::Only(&places);
            } else {
                places.extend(listed);
                wanted.destinations = Destinations::Except(&places);
            }
            if may_move {
                self.move_or_claim(token, wanted).await?
            } else {
                self.query(token, wanted).await?
            }
        };
        if newer_than.is_none() {
            self.scan.record_full_scan(started, taken.is_full);
        }
        self.is_drained = !taken.is_full;
        Ok(taken)
    }

    /// Gives each destination an equal share, so that one backlog cannot starve the others.
    async fn claim_stalled<'a>(
        &self,
        token: &Token,
        mut wanted: ClaimRequest<'a>,
        places: &'a [Place],
    ) -> Result<Taken, StoreError> {
        wanted.limit = (wanted.limit / self.stalled.len().max(1)).max(1);
        let mut taken = Taken::default();
        for place in places.chunks(1) {
            wanted.destinations = Destinations::Only(place);
            match self.query(token, wanted).await {
                Ok(more) => {
                    taken.is_full |= more.is_full;
                    taken.claimed.extend(more.claimed);
                }
                Err(error) if taken.claimed.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(taken)
    }

    /// Moves events if the store can, and claims those that it leaves.
    async fn move_or_claim(&self, token: &Token, mut wanted: ClaimRequest<'_>) -> Result<Taken, StoreError> {
        let Some(target) = self.sender.move_target() else { return self.query(token, wanted).await };
        let Some(moved) = self.store.inner.move_to_queues(&target, &wanted).await.transpose() else {
            return self.query(token, wanted).await;
        };
        let is_empty = moved.as_ref().is_ok_and(|moved| *moved == Moved::default());
        let moved = self.observe(moved, wanted.is_poll && is_empty)?;
        self.store.metrics.published(moved.events);
        if moved.refused == 0 {
            return Ok(Taken { claimed: Vec::new(), moved: moved.events, is_full: moved.is_full });
        }
        // They are now the longest due.
        wanted.limit = moved.refused;
        wanted.is_poll = false;
        let claimed = self.query(token, wanted).await?.claimed;
        Ok(Taken { claimed, moved: moved.events, is_full: true })
    }

    /// Returns what the lane for stalled destinations claims instead of the other lanes.
    fn stalled_places(&self) -> Vec<Place> {
        let DestinationLimit::Only(names) = &self.settings.destinations else { return self.stalled.clone() };
        // A claim for listed names cannot leave out one of their routing keys, so the whole name changes its lane.
        let is_stalled = |name: &&String| {
            self.stalled.iter().any(|place| match place {
                Place::One(destination) => destination.name == **name,
                Place::Named(other) => other == *name,
            })
        };
        names.iter().filter(is_stalled).cloned().map(Place::Named).collect()
    }

    async fn query(&self, token: &Token, wanted: ClaimRequest<'_>) -> Result<Taken, StoreError> {
        let claimed = self.store.inner.claim(token, self.settings.lease, &wanted).await;
        let is_empty = claimed.as_ref().is_ok_and(Vec::is_empty);
        let claimed = self.observe(claimed, wanted.is_poll && is_empty)?;
        Ok(Taken { is_full: wanted.is_reached_by(&claimed), claimed, moved: 0 })
    }

    /// Another lane's claim may have failed meanwhile, and an empty poll must not report a recovery from that.
    fn observe<T>(&self, result: Result<T, StoreError>, is_empty_poll: bool) -> Result<T, StoreError> {
        if is_empty_poll { result } else { self.store.observe_claim(result) }
    }
}
