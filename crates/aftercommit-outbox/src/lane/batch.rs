//! Drives one claimed batch until every event has a recorded result.
//!
//! A slow confirmation delays only its own event: other results are recorded and the lane claims its next batch.

use std::collections::HashSet;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::lane::failed::OnFailed;
use crate::lane::kind::LaneKind;
use crate::lane::lease::{Lease, Renewal};
use crate::lane::scan::RescanSignal;
use crate::relay::retrying_store::RetryingStore;
use crate::relay::settings::Settings;
use crate::sender::ordering::{Run, runs};
use crate::sender::outcome::{Progress, PublishOutcome};
use crate::sender::{SendPermit, Sender};
use crate::store::{Claimed, Token};

/// How often results are recorded while other events are still in flight.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a batch when its lane continues.
#[derive(Default)]
pub(crate) struct Resumed {
    /// The number of events to which the broker has responded.
    pub(crate) answered: usize,
    pub(crate) is_finished: bool,
}

pub(crate) struct InFlightBatch {
    pub(crate) store: RetryingStore,
    pub(crate) sender: Arc<Sender>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) on_failed: Option<OnFailed>,
    pub(crate) token: Token,
    pub(crate) lease: Lease,
    pub(crate) events: Vec<Claimed>,
    pub(crate) rescan: RescanSignal,
    pub(crate) kind: LaneKind,
    pub(crate) refusals: Arc<Notify>,
}

impl InFlightBatch {
    /// Publishes the events and holds their lease until the results are recorded. No transaction is open while waiting
    /// for the broker. `resume` is signalled once the lane may continue.
    pub(crate) async fn run(self, permit: SendPermit, resume: oneshot::Sender<Resumed>) {
        let runs = runs(&self.events, &self.settings.orders);
        let mut progress = Progress::new(permit.is_isolated(), self.store.stop.clone());
        progress.is_retry = self.kind == LaneKind::Retry;
        let mut renewal = Renewal::of(&self.lease);
        // A slow claim may have used up the lease.
        renewal.renew(&self.store, &self.token, || self.unresolved(&[])).await;
        let done = CancellationToken::new();
        let sending = async {
            let _done = done.clone().drop_guard();
            let publish = |run| self.sender.publish_run(run, &self.events, &self.lease, &progress);
            join_all(runs.iter().map(publish)).await;
        };
        join(sending, self.record_until_done(&runs, &progress, &done, renewal, permit, resume)).await;
    }

    async fn record_until_done(
        &self,
        runs: &[Run],
        progress: &Progress,
        done: &CancellationToken,
        mut renewal: Renewal<'_>,
        permit: SendPermit,
        resume: oneshot::Sender<Resumed>,
    ) {
        let sender = &self.sender;
        let is_isolated = progress.is_isolated;
        let mut waiting = Some((permit, resume));
        let mut known: Vec<PublishOutcome> = Vec::with_capacity(self.events.len());
        loop {
            let is_done = done.run_until_cancelled(tokio::time::sleep(RECORD_INTERVAL)).await.is_none();
            let fresh = progress.take();
            sender.observe(is_isolated, &fresh);
            self.record_results(&fresh, is_isolated || sender.is_for_stalled()).await;
            if waiting.is_none() && self.unblocks(&fresh, runs, is_done) {
                // Lanes have already scanned past the unblocked events.
                self.rescan.raise();
            }
            known.extend(fresh);
            if is_done && sender.is_for_stalled() {
                sender.stalled().remove_recovered(&self.events, &known);
            }
            let none_is_queued = progress.queued.load(Ordering::Relaxed) == 0;
            let must_stay_isolated = || is_isolated && self.needs_isolation();
            let may_resume = is_done || (none_is_queued && !must_stay_isolated());
            if may_resume && let Some((_permit, resume)) = waiting.take() {
                let answered = known.iter().filter(|outcome| outcome.is_answered()).count();
                // The lane may have ended.
                let _ = resume.send(Resumed { answered, is_finished: is_done });
            }
            if is_done {
                return;
            }
            renewal.renew(&self.store, &self.token, || self.unresolved(&known)).await;
        }
    }

    /// Whether these outcomes make an event itself claimable, or end a run and so unblock the next events of its aggregate.
    fn unblocks(&self, outcomes: &[PublishOutcome], runs: &[Run], is_done: bool) -> bool {
        let last_events: HashSet<_> = runs.iter().filter_map(|run| run.events.last()).collect();
        outcomes.iter().any(|outcome| {
            let has_aggregate = self.events[outcome.index].message.aggregate_id.is_some();
            let is_confirmed = matches!(outcome.result, Some(Ok(())));
            let ends_run = is_confirmed && (is_done || last_events.contains(&outcome.index));
            !outcome.is_sent() || (has_aggregate && ends_run)
        })
    }

    /// Whether an event may have caused the missing confirmations, and so must be the only one in flight.
    fn needs_isolation(&self) -> bool {
        let stalled = self.sender.stalled();
        self.events.iter().any(|event| !stalled.contains(&event.destination))
    }

    fn unresolved(&self, known: &[PublishOutcome]) -> Vec<&str> {
        let mut open: Vec<_> = self.events.iter().map(|event| Some(event.id.as_str())).collect();
        known.iter().for_each(|outcome| open[outcome.index] = None);
        open.into_iter().flatten().collect()
    }
}

/// The tasks of a lane's batches in flight.
#[derive(Default)]
pub(crate) struct InFlightBatches(JoinSet<()>);

impl InFlightBatches {
    /// Spawns a batch and waits until the lane may continue.
    pub(crate) async fn send(&mut self, batch: InFlightBatch, permit: SendPermit) -> Resumed {
        let (resume, resumed) = oneshot::channel();
        self.0.spawn(batch.run(permit, resume));
        // A closed channel means that the task panicked; `drain_to` propagates that.
        resumed.await.unwrap_or_default()
    }

    /// Waits until at most `max` batches are in flight, and propagates a batch's panic.
    pub(crate) async fn drain_to(&mut self, max: usize) {
        loop {
            let must_wait = self.0.len() > max;
            let ended = if must_wait { self.0.join_next().await } else { self.0.try_join_next() };
            match ended {
                Some(Err(error)) if error.is_panic() => {
                    // Let the other batches record their results first.
                    while self.0.join_next().await.is_some() {}
                    resume_unwind(error.into_panic())
                }
                Some(_) => {}
                None => return,
            }
        }
    }
}
