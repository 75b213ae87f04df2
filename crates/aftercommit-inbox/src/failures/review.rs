//! Looks periodically for stored messages whose [trigger](super::Trigger) has occurred, and has the poller run them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{StoreError, chain, inert};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::reruns::Reruns;
use super::{PendingRerun, Storage, Trigger};
use crate::lane::context::Context;
use crate::panic::lock;

const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// The interval as a multiple of the search's duration, which grows with the number of dead letters.
const IDLE_FACTOR: u32 = 200;

const BATCH_ROWS: usize = 100;

/// Rows for the poller, which owns the leases. It takes the first ones that it has room for.
pub(crate) struct RerunRequest {
    pub(super) rows: Vec<PendingRerun>,
    /// Those of them whose last failure another message's success has followed.
    pub(super) after_success: BTreeSet<i64>,
    /// Receives the number of rows that the poller has loaded.
    pub(super) loaded: oneshot::Sender<usize>,
}

struct Review<'a> {
    context: &'a Context,
    storage: &'a Storage,
    reruns: &'a Reruns,
}

/// Runs until the run stops.
pub(crate) async fn review(context: Arc<Context>) {
    let Some(storage) = context.storage.as_deref().filter(|storage| storage.expects_rows) else { return };
    let Some(reruns) = storage.reruns.as_deref() else { return };
    let review = Review { context: &context, storage, reruns };
    while !context.stop.is_cancelled() {
        let began = Instant::now();
        let mut search_time = Duration::ZERO;
        if context.health.status().has_no_stored_rows {
            reruns.forget_rows();
        } else if let Err(error) = review.run_triggered(&mut search_time).await {
            // The poller's health reports an unavailable database.
            tracing::debug!(error = %inert(chain(&error)), "failed to look for stored messages that can run again");
        }
        let interval = (search_time * IDLE_FACTOR).min(MAX_INTERVAL);
        sleep_until_tick(&context, began + interval.saturating_sub(MIN_INTERVAL)).await;
    }
}

async fn sleep_until_tick(context: &Context, not_before: Instant) {
    let sleep = async {
        sleep_until(not_before).await;
        sleep_until(context.settings.ticks.next(MIN_INTERVAL)).await;
    };
    context.stop.run_until_cancelled(sleep).await;
}

impl Review<'_> {
    async fn run_triggered(&self, search_time: &mut Duration) -> Result<(), StoreError> {
        let began = Instant::now();
        let triggered = self.reruns.read().await?;
        *search_time = began.elapsed();
        self.run_provisional(triggered.provisional).await?;
        self.run_routed(&triggered.routes).await
    }

    async fn run_provisional(&self, provisional: Vec<(PendingRerun, Instant)>) -> Result<(), StoreError> {
        if provisional.is_empty() {
            return Ok(());
        }
        let own_success = self.context.dispatch.lock().last_success();
        let success = self.reruns.last_success(own_success).await;
        let mut rows = Vec::new();
        let mut after_success = BTreeSet::new();
        for (row, failed_at) in provisional {
            let follows_success = success > Some(failed_at);
            after_success.extend(follows_success.then_some(row.id));
            if follows_success || row.has_waiting {
                rows.push(row);
            }
        }
        let rows = self.reruns.remove_kept(rows, &mut BTreeSet::new()).await?;
        let messages = self.run(rows, after_success).await;
        if messages > 0 {
            let consumer = &self.context.consumer;
            tracing::info!(%consumer, messages, "traffic has returned; running the messages again that failed without any");
        }
        Ok(())
    }

    async fn run_routed(&self, routes: &[Trigger]) -> Result<(), StoreError> {
        let mut blocked = BTreeSet::new();
        let mut from = 0;
        while !routes.is_empty() && !self.context.stop.is_cancelled() {
            let found = self.reruns.store()?.pending(&self.storage.scope, routes, from, BATCH_ROWS).await?;
            // A row that the poller leaves must come before the later ones of its key.
            let Some(first) = found.first() else { break };
            from = first.id;
            let rows = self.reruns.remove_kept(found, &mut blocked).await?;
            if rows.is_empty() {
                continue;
            }
            let dead_letters = self.run(rows, BTreeSet::new()).await;
            if dead_letters == 0 {
                break;
            }
            let consumer = &self.context.consumer;
            tracing::info!(%consumer, dead_letters, "running dead letters again whose route was missing");
        }
        Ok(())
    }

    /// Returns the number of rows that were loaded.
    async fn run(&self, rows: Vec<PendingRerun>, after_success: BTreeSet<i64>) -> usize {
        if rows.is_empty() {
            return 0;
        }
        let (loaded, count) = oneshot::channel();
        *lock(&self.storage.schedule.rerun) = Some(RerunRequest { rows, after_success, loaded });
        self.storage.schedule.poll_within(Duration::ZERO);
        self.context.stop.run_until_cancelled(count).await.and_then(Result::ok).unwrap_or(0)
    }
}
