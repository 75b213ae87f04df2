//! Claims due events from the store.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_core::driver::target::DestinationLimit;
use tokio::time::Instant;

use crate::lane::Lane;
use crate::lane::kind::LaneKind;
use crate::store::{ClaimRequest, Claimed, Destinations, Place, Token};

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

    pub(super) async fn claim(
        &mut self,
        token: &Token,
        limit: usize,
        newer_than: Option<Duration>,
    ) -> Result<Vec<Claimed>, StoreError> {
        let started = Instant::now();
        // A query cannot show that writes succeed again.
        let is_poll = std::mem::take(&mut self.is_drained) && self.store.signal.is_up();
        let mut is_full = false;
        let events = if self.sender.is_for_stalled() {
            // Give each destination an equal share, so that one backlog cannot starve the others.
            let limit = (limit / self.stalled.len().max(1)).max(1);
            let mut events = Vec::new();
            for place in self.stalled_places().chunks(1) {
                match self.query(token, limit, newer_than, is_poll, Destinations::Only(place)).await {
                    Ok((more, has_reached_limit)) => {
                        is_full |= has_reached_limit;
                        events.extend(more);
                    }
                    Err(error) if events.is_empty() => return Err(error),
                    Err(_) => break,
                }
            }
            events
        } else {
            let named = |name: &String| Place::Named(name.clone());
            let mut places = self.stalled_places();
            let listed = self.settings.destinations.names().iter().map(named);
            let destinations = if self.settings.destinations.is_only() {
                places = listed.filter(|place| !places.contains(place)).collect();
                Destinations::Only(&places)
            } else {
                places.extend(listed);
                Destinations::Except(&places)
            };
            let events;
            (events, is_full) = self.query(token, limit, newer_than, is_poll, destinations).await?;
            events
        };
        if newer_than.is_none() {
            self.scan.record_full_scan(started, is_full);
        }
        self.is_drained = !is_full;
        Ok(events)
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

    /// Also returns whether the claim reached its limits.
    async fn query(
        &self,
        token: &Token,
        limit: usize,
        newer_than: Option<Duration>,
        is_poll: bool,
        destinations: Destinations<'_>,
    ) -> Result<(Vec<Claimed>, bool), StoreError> {
        let mut wanted = ClaimRequest::new(limit, &self.settings.orders);
        wanted.newer_than = newer_than;
        wanted.is_poll = is_poll;
        wanted.destinations = destinations;
        wanted.refused = match self.kind {
            LaneKind::Fresh => Some(false),
            LaneKind::Retry => Some(true),
            LaneKind::All => None,
        };
        let claimed = self.store.inner.claim(token, self.settings.lease, &wanted).await;
        // Another lane's claim may have failed meanwhile, and an empty poll must not report a recovery from that.
        let is_empty_poll = is_poll && claimed.as_ref().is_ok_and(Vec::is_empty);
        let events = if is_empty_poll { claimed } else { self.store.observe_claim(claimed) }?;
        let is_full = wanted.is_reached_by(&events);
        Ok((events, is_full))
    }
}
