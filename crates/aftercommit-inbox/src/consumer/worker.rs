//! One subscription from its start to its shutdown: its background tasks, and the [runs](super::wiring) between its pauses.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{Broker, Publisher, Signal, Source, StoreError, Subscription};
use futures_util::FutureExt as _;
use metrics::Gauge;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;

use crate::backoff::outage_backoff;
use crate::consumer::AnyConsumer;
use crate::consumer::advice::Load;
use crate::consumer::handle::Running;
use crate::consumer::receive_loop::ReceiveLoop;
use crate::deployment::rebuild::Rebuild;
use crate::environment;
use crate::error::ConsumerError;
use crate::failures::Storage;
use crate::health::{RunHealth, SubscriptionHealth};
use crate::lane::sessions::Sessions;
use crate::lease::Unreachable;
use crate::maintenance::Maintenance;
use crate::metrics::{Metrics, name, source_gauge};
use crate::rate_limit::Limiter;
use crate::retention::Intake;
use crate::settings::{Settings, Sizes};

/// How long the last reports to the database may delay a shutdown. Without them, the instance's rows expire.
const DEREGISTRATION_TIMEOUT: Duration = Duration::from_millis(500);

/// How often an instance that has left its source checks whether it can return.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// What the subscriptions of one consumer share.
pub(super) struct Shared {
    pub(super) consumer: AnyConsumer,
    pub(super) broker: Arc<dyn Broker>,
    pub(super) sessions: Sessions,
    pub(super) limiter: Option<Arc<Limiter>>,
}

/// A subscription that has passed its checks.
pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    pub(super) subscription: Subscription,
    /// The consumer's settings, with what this subscription adds to them.
    pub(super) settings: Settings,
    pub(super) health: SubscriptionHealth,
    pub(super) metrics: Arc<Metrics>,
    pub(super) intake: Arc<Intake>,
    pub(super) sizes: Sizes,
    pub(super) load: Load,
    /// Whether another subscription has the same consumer name.
    pub(super) shares_inbox: bool,
    pub(super) failures: Storage,
    /// The rebuild that the next run takes part in.
    pub(super) rebuild: Option<Arc<Rebuild>>,
}

/// The connections of a run that has consumed nothing yet.
pub(super) struct Opened {
    pub(super) publisher: Option<Box<dyn Publisher>>,
    pub(super) source: Box<dyn Source>,
}

impl Worker {
    /// `opened` is `None` if the subscription starts paused.
    pub(super) fn spawn(mut self, maintenance: Maintenance, opened: Option<Opened>) -> Running {
        let first = opened.map(|opened| self.start_run(opened));
        let reports = maintenance.spawn();
        let paused = source_gauge(name::PAUSED, &self.subscription, self.shared.broker.product());
        let health = self.health.clone();
        let counts = self.metrics.counts.clone();
        let task = environment::spawn(async move {
            let guards = [&self.health.stop, &self.health.ended].map(|token| token.clone().drop_guard());
            let result = self.run(first, &paused).await;
            let consumer = self.subscription.consumer.clone();
            let source = self.subscription.source.clone();
            drop((guards, self));
            let _ = timeout(DEREGISTRATION_TIMEOUT, reports.wait()).await;
            match &result {
                Ok(()) => {
                    tracing::info!(%consumer, source, "the consumer has stopped; all finished messages are settled");
                }
                // The error does not name the consumer, and a process can have several.
                Err(error) => tracing::error!(%consumer, source, %error, "the consumer has failed"),
            }
            result
        });
        Running::new(health, counts, task)
    }

    /// A run's handlers can outlast it. The next run treats their messages like those of another instance, but a pause and the
    /// shutdown wait for them.
    async fn run(&mut self, first: Option<ReceiveLoop>, paused: &Gauge) -> Result<(), ConsumerError> {
        let stop = self.health.stop.clone();
        let limit = self.settings.shutdown;
        let earlier = TaskTracker::new();
        earlier.close();
        let deadline = stop.cancelled().map(|()| Instant::now() + limit);
        let (result, deadline) = tokio::join!(self.run_between_pauses(first, paused, &earlier), deadline);
        let finished = timeout_at(deadline, earlier.wait()).await;
        result?;
        finished.map_err(|_| ConsumerError::ShutdownTimedOut(limit))
    }

    async fn run_between_pauses(
        &mut self,
        mut next: Option<ReceiveLoop>,
        paused: &Gauge,
        earlier: &TaskTracker,
    ) -> Result<(), ConsumerError> {
        let SubscriptionHealth { stop, pause, .. } = self.health.clone();
        let _stop = stop.clone().drop_guard();
        loop {
            let mut unreachable = None;
            if let Some(receive_loop) = next {
                unreachable = self.supervise(receive_loop, earlier).await?;
            }
            if let Some(cause) = unreachable {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {}
                    () = pause.until(true) => {}
                    () = self.wait_until_reachable(&cause) => {}
                }
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                () = pause.until(false) => {}
                () = earlier.wait() => {
                    self.health.status().run = None;
                    tracing::info!(consumer = %self.subscription.consumer, "the consumer is paused");
                    paused.set(1);
                    stop.run_until_cancelled(pause.until(false)).await;
                    paused.set(0);
                }
            }
            let opened = tokio::select! {
                biased;
                () = stop.cancelled() => None,
                () = pause.until(true) => None,
                opened = self.reopen() => Some(opened?),
            };
            next = opened.map(|opened| self.start_run(opened));
        }
    }

    /// Returns when the run has ended, with the cause if that is an unreachable callee.
    async fn supervise(
        &self,
        receive_loop: ReceiveLoop,
        earlier: &TaskTracker,
    ) -> Result<Option<Unreachable>, ConsumerError> {
        let lanes = receive_loop.lanes.clone();
        let context = Arc::clone(&receive_loop.context);
        let result = receive_loop.run(self.sizes.prefetch.into()).await;
        let unreachable = context.departure.get().map(|departure| departure.cause.clone());
        if result.is_err() {
            environment::spawn_tracked(earlier, async move {
                lanes.wait().await;
                context.metrics.lost(context.dispatch.close().len());
            });
        }
        if self.health.stop.is_cancelled() {
            return result.map(|()| None);
        }
        if let Err(error) = result {
            tracing::warn!(consumer = %self.subscription.consumer, error = %inert(chain(&error)), "failed to settle all messages before the pause; the broker will redeliver them");
        }
        self.intake.record_loss();
        Ok(unreachable)
    }

    /// Keeps the instance unready meanwhile. Cancel safe.
    async fn wait_until_reachable(&self, cause: &Unreachable) {
        let consumer = &self.subscription.consumer;
        tracing::warn!(%consumer, error = %inert(cause), "left the source to the other instances, until the application is available");
        let signal = Signal::new("handler", cause.to_string());
        self.health.status().run = Some(RunHealth { signals: vec![signal.clone()], ..RunHealth::default() });
        loop {
            sleep(PROBE_INTERVAL).await;
            match (cause.probe)().await {
                Ok(()) => return tracing::info!(%consumer, "the application is available again"),
                Err(failure) => signal.set_down(failure.chain()),
            }
        }
    }

    /// Precedes each run. Cancel safe.
    pub(super) async fn prepare_run(&mut self) -> Result<(), StoreError> {
        let control = self.shared.consumer.store.consumer_control();
        self.rebuild = Rebuild::find(control, &self.subscription.consumer).await?;
        if self.failures.stores_failures
            && let Some(auto_replays) = &self.failures.auto_replays
            && let Err(error) = auto_replays.refresh().await
        {
            tracing::debug!(error = %inert(chain(&error)), "failed to look for stored messages that can run again");
        }
        Ok(())
    }

    /// Retries as an open source would. Cancel safe.
    async fn reopen(&mut self) -> Result<Opened, ConsumerError> {
        let signal = Signal::new("consumer", "resuming");
        self.health.status().run = Some(RunHealth { signals: vec![signal.clone()], ..RunHealth::default() });
        let mut failures = 0;
        loop {
            // Without the database, deliveries would only wait here, while other instances could handle them.
            let opened = async {
                drop(self.shared.consumer.store.open().await?);
                let opened = self.open().await?;
                self.prepare_run().await?;
                Ok(opened)
            };
            let error = match opened.await {
                result @ (Ok(_) | Err(ConsumerError::Config(_))) => return result,
                Err(error) => chain(&error),
            };
            tracing::warn!(consumer = %self.subscription.consumer, error = %inert(&error), "failed to resume; retrying");
            signal.set_down(format!("failed to resume: {error}"));
            sleep(outage_backoff(failures)).await;
            failures = failures.saturating_add(1);
        }
    }
}
