//! A lane's steps while its handler reports an infrastructure failure.

use std::time::Duration;

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::driver::inert;
use tokio::time::Instant;

use super::Lane;
use super::context::Context;
use crate::backoff::outage_backoff;
use crate::health::gate::Paused;
use crate::job::{Failed, Job};
use crate::lease::Unreachable;

/// How long a callee may be [unreachable](Unreachable) before the instance leaves its source. A quick restart then causes no rebalance.
const LEAVE_AFTER: Duration = Duration::from_secs(5);

/// Lasts from an infrastructure failure until its message has another result.
pub(super) struct Outage {
    _paused: Paused,
    reruns: u32,
    /// When the first failed call began.
    since: Instant,
}

/// Why a run has ended, if its callee was unreachable.
pub(crate) struct Departure {
    pub(crate) cause: Unreachable,
    /// Keeps the instance from being ready while the run ends.
    _paused: Paused,
}

impl Lane {
    /// Pauses consumption after the failure of a call that `began` then, and returns the backoff. The lane keeps its jobs, and so their
    /// keys' order.
    pub(super) fn pause_for_infrastructure(&mut self, failed: &Failed, began: Instant) -> Duration {
        let Context { consumer, health, metrics, handler_gate, policy, .. } = &*self.context;
        tracing::warn!(%consumer, lane = self.index, error = %inert(&failed.error), "the handler reports an infrastructure failure; pausing consumption");
        health.record_error("the handler reported an infrastructure failure");
        if self.outage.is_none() {
            metrics.pauses.increment(1);
        }
        let reruns = self.outage.as_ref().map_or(0, |outage| outage.reruns.saturating_add(1));
        let since = self.outage.as_ref().map_or(began, |outage| outage.since);
        let paused = handler_gate.pause(&readable(&failed.error, MAX_ERROR));
        self.outage = Some(Outage { _paused: paused, reruns, since });
        outage_backoff(reruns).max(policy.named_delay(failed).unwrap_or_default())
    }

    /// In lease mode, waits before the jobs run again. It ends the run instead if their callee has been unreachable for too long.
    pub(super) async fn wait_out_outage(&mut self, jobs: &[Job], failed: &Failed, began: Instant) {
        // The release may have to wait for the database.
        let mut backoff = self.pause_for_infrastructure(failed, began);
        self.release_lease().await;
        let unreachable = failed.returned.as_ref().and_then(|failure| failure.find::<Unreachable>());
        if let Some((cause, outage)) = unreachable.zip(self.outage.as_ref()) {
            let remaining = LEAVE_AFTER.saturating_sub(outage.since.elapsed());
            backoff = backoff.min(remaining);
            if remaining.is_zero() {
                let context = &*self.context;
                let paused = context.handler_gate.pause(&readable(&failed.error, MAX_ERROR));
                context.departure.get_or_init(|| Departure { cause: cause.clone(), _paused: paused });
                context.stop.cancel();
            }
        }
        self.back_off(jobs, backoff).await;
    }
}
