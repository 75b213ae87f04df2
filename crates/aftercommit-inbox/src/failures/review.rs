//! Looks periodically for stored messages whose [trigger](super::Trigger) has occurred, and has the poller run them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Fault, StoreError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

use super::auto_replays::{AutoReplays, Provisional};
use super::{PendingReplay, Storage, Trigger, refusals};
use crate::lane::context::Context;
use crate::scheduler::breaker::probe_delay;

const INTERVAL: Duration = Duration::from_secs(5);
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The interval as a multiple of the search's duration, which grows with the number of dead letters.
const IDLE_FACTOR: u32 = 200;

const BATCH_ROWS: usize = 100;

/// Rows for the poller, which owns the leases. It takes the first ones that it has room for.
pub(crate) struct ReplayRequest {
    pub(super) rows: Vec<PendingReplay>,
    /// Receives the number of rows that the poller has loaded.
    pub(super) loaded: oneshot::Sender<usize>,
}

struct Review<'a> {
    context: &'a Context,
    storage: &'a Storage,
    auto_replays: &'a AutoReplays,
    /// The keys of the dead letters with lower ids have been checked.
    next_key_check: i64,
}

/// Runs until the run stops.
pub(crate) async fn review(context: Arc<Context>) {
    let storage = &*context.storage;
    let Some(auto_replays) = storage.auto_replays.as_deref().filter(|_| storage.expects_rows) else { return };
    let mut review = Review { context: &context, storage, auto_replays, next_key_check: 0 };
    let mut has_warned = false;
    let mut previous_search_time = Duration::ZERO;
    while !context.stop.is_cancelled() {
        let mut search_time = Duration::ZERO;
        let expects_rows = auto_replays.take_expects_rows();
        let has_no_rows = !expects_rows && context.health.status().has_no_stored_rows;
        let result = if has_no_rows { Ok(()) } else { review.run_triggered(&mut search_time).await };
        match result {
            Ok(()) => has_warned = false,
            // The poller's health reports an unavailable database.
            Err(error) if has_warned || error.fault() == Fault::Unavailable => {}
            Err(error) => {
                has_warned = true;
                tracing::warn!(
                    consumer = %context.consumer, error = %inert(chain(&error)),
                    "failed to look for dead letters that can run again; until this works, replay them with `aftercommit dlq replay`"
                );
            }
        }
        // One slow search may only have met a busy server, and must not delay the next by a minute.
        context.stop.run_until_cancelled(review.wait(search_time.min(previous_search_time))).await;
        previous_search_time = search_time;
    }
}

impl Review<'_> {
    async fn wait(&self, search_time: Duration) {
        let due = async {
            sleep((search_time * IDLE_FACTOR).min(MAX_INTERVAL).saturating_sub(INTERVAL)).await;
            // A message that waits for traffic is as late as a probe would be.
            let probe_delay = probe_delay(&self.context.policy.retry).max(MIN_INTERVAL);
            let interval = if self.auto_replays.has_provisional() { probe_delay } else { INTERVAL };
            sleep_until(self.context.settings.ticks.next(interval)).await;
        };
        // However slow the search is, a series must be found before the first success after it confirms its dead letters.
        tokio::select! {
            biased;
            () = self.auto_replays.stored.notified() => {}
            () = due => {}
        }
    }

    async fn run_triggered(&mut self, search_time: &mut Duration) -> Result<(), StoreError> {
        let began = Instant::now();
        let triggered = self.auto_replays.read().await?;
        *search_time = began.elapsed();
        if !triggered.refused.is_empty() {
            // They stay until a success or a series decides.
            self.auto_replays.record_refusal();
        }
        if !triggered.refused.is_empty() || !triggered.provisional.is_empty() {
            let own_success = self.context.dispatch.lock().last_success();
            let success = self.auto_replays.last_success(own_success).await;
            self.run_refused(triggered.refused, success).await?;
            self.run_provisional(triggered.provisional, success).await?;
        }
        self.run_routed(&triggered.routes).await?;
        self.check_keys(&triggered.other_routes).await
    }

    /// An instance that has their route also checks the keys, but the change of the key may have been rolled back by then.
    async fn check_keys(&mut self, routes: &[Trigger]) -> Result<(), StoreError> {
        let scope = &self.storage.scope;
        let has_work = !routes.is_empty() && scope.blocks_keys && scope.passes_dead_letters();
        while has_work && !self.context.stop.is_cancelled() {
            let rows =
                self.storage.store.pending_replays(scope, routes, self.next_key_check, BATCH_ROWS).await?;
            let Some(last) = rows.last() else { break };
            self.auto_replays.keep_changed_keys(&rows).await?;
            self.next_key_check = last.id + 1;
        }
        Ok(())
    }

    async fn run_refused(
        &self,
        mut refused: Vec<Provisional>,
        success: Option<Instant>,
    ) -> Result<(), StoreError> {
        if refused.is_empty() {
            return Ok(());
        }
        let threshold = self.context.settings.breaker.threshold as usize;
        refused.extend(self.auto_replays.read_unconfirmed(Trigger::Repair, threshold).await?);
        let decision = refusals::decide(refused, success, threshold);
        if !decision.confirm.is_empty() {
            self.storage.store.remove_triggers(&decision.confirm).await?;
        }
        let rows = self.auto_replays.remove_kept(decision.replay, &mut BTreeSet::new()).await?;
        let dead_letters = rows.len();
        if self.run(rows).await > 0 {
            let consumer = &self.context.consumer;
            tracing::info!(%consumer, dead_letters, "running dead letters again that began a series of refusals");
        }
        Ok(())
    }

    async fn run_provisional(
        &self,
        provisional: Vec<Provisional>,
        success: Option<Instant>,
    ) -> Result<(), StoreError> {
        if provisional.is_empty() {
            return Ok(());
        }
        let mut rows = Vec::new();
        for Provisional { mut row, failed_at } in provisional {
            row.follows_success = success > failed_at;
            row.repeats_attempt |= row.follows_success;
            if row.follows_success || row.has_waiting {
                rows.push(row);
            }
        }
        let rows = self.auto_replays.remove_kept(rows, &mut BTreeSet::new()).await?;
        let messages = self.run(rows).await;
        if messages > 0 {
            let consumer = &self.context.consumer;
            tracing::info!(%consumer, messages, "traffic has returned; running the messages again that failed without any");
        }
        Ok(())
    }

    async fn run_routed(&self, routes: &[Trigger]) -> Result<(), StoreError> {
        let mut blocked = BTreeSet::new();
        // The keys that have other work first. The next review tries them again.
        let mut busy = BTreeSet::new();
        let mut from = 0;
        while !routes.is_empty() && !self.context.stop.is_cancelled() {
            let mut found =
                self.storage.store.pending_replays(&self.storage.scope, routes, from, BATCH_ROWS).await?;
            let Some(last) = found.last() else { break };
            from = last.id + 1;
            found.retain(|row| !busy.contains(&row.key_id));
            let rows = self.auto_replays.remove_kept(found, &mut blocked).await?;
            let Some(first) = rows.first().cloned() else { continue };
            // A row that the poller leaves must come before the later ones of its key.
            from = first.id;
            let dead_letters = self.run(rows).await;
            if dead_letters == 0 {
                busy.insert(first.key_id);
                continue;
            }
            let consumer = &self.context.consumer;
            tracing::info!(%consumer, dead_letters, "running dead letters again whose route was missing");
        }
        Ok(())
    }

    /// Returns the number of rows that were loaded.
    async fn run(&self, rows: Vec<PendingReplay>) -> usize {
        if rows.is_empty() {
            return 0;
        }
        let (loaded, count) = oneshot::channel();
        *self.storage.schedule.replay.lock() = Some(ReplayRequest { rows, loaded });
        self.storage.schedule.poll_within(Duration::ZERO);
        self.context.stop.run_until_cancelled(count).await.and_then(Result::ok).unwrap_or(0)
    }
}
