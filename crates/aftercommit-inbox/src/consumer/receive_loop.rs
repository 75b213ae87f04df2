//! The receive loop of a run, and its graceful end for a pause or the shutdown.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{BoxFuture, Delivery, Redelivery, Source, SourceError};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::backoff::outage_backoff;
use crate::batch_members::Receipts;
use crate::convert::set_ordering_key;
use crate::dispatch::Dispatch;
use crate::error::ConsumerError;
use crate::lane::context::Context;
use crate::retention::Intake;
use crate::settle::action::Action;

/// The state of the task that receives deliveries and performs the shutdown.
pub(crate) struct ReceiveLoop {
    pub(crate) source: Box<dyn Source>,
    pub(crate) context: Arc<Context>,
    pub(crate) lanes: TaskTracker,
    /// The tasks that hold deliveries outside the lanes. They end after the lanes.
    pub(crate) background: TaskTracker,
    pub(crate) receipts: Receipts,
    /// The deliveries that were received but not yet dispatched when the run stopped.
    pub(crate) unloaded: Vec<Delivery>,
    pub(crate) intake: Arc<Intake>,
    pub(crate) lane_failure: LaneFailure,
}

impl ReceiveLoop {
    pub(super) fn run(mut self, prefetch: usize) -> BoxFuture<'static, Result<(), ConsumerError>> {
        Box::pin(async move {
            // Covers a panic in the source: lanes would otherwise wait for ever and keep their connections.
            let _end =
                IntakeGuard { dispatch: Arc::clone(&self.context.dispatch), stop: self.context.stop.clone() };
            let taken = self.receive(prefetch).await;
            if taken.is_err() {
                self.context.health.stop.cancel();
            }
            self.context.stop.cancel();
            let limit = Instant::now() + self.context.settings.shutdown;
            let mut left = self.context.dispatch.close();
            left.append(&mut self.unloaded);
            let action = if self.context.health.stop.is_cancelled() { "shutting down" } else { "pausing" };
            tracing::info!(consumer = %self.context.consumer, not_started = left.len(), "{action}; finishing messages in flight");
            self.context.settler.submit(released(left));
            let open = async {
                self.lanes.wait().await;
                let wait = MAX_BACKGROUND_WAIT.min(self.context.settings.shutdown / 4);
                let _ = tokio::time::timeout(wait, self.background.wait()).await;
                self.context.settler.submit(released(self.context.dispatch.close()));
                self.context.settler.finished().await;
            };
            // The timeout only ends the wait; it does not abort the tasks.
            let in_time = tokio::select! {
                biased;
                finished = tokio::time::timeout_at(limit, open) => finished.is_ok(),
                () = resumed(&self.context) => false,
            };
            // Closing releases all unsettled deliveries. If the broker does not respond, dropping the connection does.
            let limit = limit.max(Instant::now() + MIN_CLOSE_TIMEOUT);
            let closed = tokio::time::timeout_at(limit, self.source.close()).await;
            taken?;
            if self.lane_failure.failed.is_cancelled() {
                return Err(ConsumerError::LaneEnded);
            }
            match closed {
                Ok(closed) if in_time => Ok(closed?),
                _ => Err(ConsumerError::ShutdownTimedOut(self.context.settings.shutdown)),
            }
        })
    }

    async fn receive(&mut self, prefetch: usize) -> Result<(), SourceError> {
        let context = &*self.context;
        let stop = &self.context.stop;
        self.intake.set_capabilities(&self.source.capabilities());
        loop {
            let receiving = async {
                for gate in [&context.database_gate, &context.handler_gate] {
                    gate.opened().await;
                }
                self.source.recv(prefetch).await
            };
            let Some(received) = stop.run_until_cancelled(receiving).await else {
                return Ok(());
            };
            let mut deliveries = self.intake.track(received?.into_vec());
            deliveries.iter().for_each(|delivery| context.metrics.received(delivery));
            let is_checked = check_batch_members(context, &self.receipts, &mut deliveries).await;
            let loaded = if is_checked {
                stop.run_until_cancelled(load(context, &mut deliveries)).await
            } else {
                None
            };
            if loaded.is_none() {
                self.unloaded = deliveries;
                return Ok(());
            }
            for delivery in &mut deliveries {
                set_ordering_key(delivery, &context.settings, &context.consumer);
            }
            let stored = context.storage.store_near_limit(&mut deliveries, &context.settings).await;
            context.settler.submit(stored.into_iter().map(|delivery| (delivery, Action::Stored)).collect());
            context.dispatch.update(|scheduler, now| scheduler.receive(deliveries, now));
        }
    }
}

/// Retries until the database responds. Returns `false` if the run stops first.
async fn check_batch_members(context: &Context, receipts: &Receipts, deliveries: &mut Vec<Delivery>) -> bool {
    let Context { settings, database_gate, consumer, stop, .. } = context;
    let mut paused = None;
    let mut failures = 0_u32;
    while let Err(error) = receipts.check(deliveries, settings).await {
        if stop.is_cancelled() {
            return false;
        }
        let reason = chain(&error);
        tracing::warn!(%consumer, error = %inert(&reason), "failed to check for identical batch members; pausing consumption");
        paused.get_or_insert_with(|| database_gate.pause(&reason));
        stop.run_until_cancelled(tokio::time::sleep(outage_backoff(failures))).await;
        failures = failures.saturating_add(1);
    }
    true
}

/// Waits until the converters have loaded what the deliveries need. Cancel safe.
async fn load(context: &Context, deliveries: &mut Vec<Delivery>) {
    let Context { settings, metrics, consumer, health, converter_gate, .. } = context;
    let mut paused = None;
    let mut failures = 0_u32;
    while let Err(reason) = settings.hooks.load(deliveries).await {
        tracing::warn!(%consumer, error = %inert(&reason), "failed to load what the converter needs; pausing consumption");
        health.record_error(&reason);
        if paused.replace(converter_gate.pause(&reason)).is_none() {
            metrics.pauses.increment(1);
        }
        tokio::time::sleep(outage_backoff(failures)).await;
        failures = failures.saturating_add(1);
        // A rebalance may be waiting for them.
        metrics.lost(deliveries.extract_if(.., |delivery| delivery.is_lost()).count());
    }
}

/// Waits until a pause has been over for so long that its slow messages are left to finish without their deliveries.
async fn resumed(Context { health, .. }: &Context) {
    loop {
        health.pause.until(false).await;
        tokio::time::sleep(MAX_RESUME_WAIT).await;
        if !health.stop.is_cancelled() && !health.pause.any() {
            return;
        }
    }
}

fn released(deliveries: Vec<Delivery>) -> Vec<(Delivery, Action)> {
    deliveries.into_iter().map(|delivery| (delivery, Action::Release(Redelivery::Now))).collect()
}

/// How long the background tasks may delay a shutdown, as in a database outage. Their leases expire, and closing the source releases
/// their deliveries.
const MAX_BACKGROUND_WAIT: Duration = Duration::from_secs(2);

/// How long messages that are still in flight may delay a resume.
const MAX_RESUME_WAIT: Duration = Duration::from_secs(5);

/// The time allowed for closing the source even after the shutdown timeout has expired.
const MIN_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops the lanes when the receive loop ends for any reason.
struct IntakeGuard {
    dispatch: Arc<Dispatch>,
    stop: CancellationToken,
}

impl Drop for IntakeGuard {
    fn drop(&mut self) {
        self.stop.cancel();
        drop(self.dispatch.close());
    }
}

/// Stops the consumer when a lane or a background task panics, so that it does not silently continue without it.
#[derive(Clone, Debug)]
pub(crate) struct LaneFailure {
    failed: CancellationToken,
    stop: CancellationToken,
}

impl LaneFailure {
    pub(crate) fn new(stop: CancellationToken) -> Self {
        Self { failed: CancellationToken::new(), stop }
    }

    pub(crate) fn watch<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let guards = [&self.failed, &self.stop].map(|token| token.clone().drop_guard());
        async move {
            task.await;
            drop(guards.map(DropGuard::disarm));
        }
    }
}
