//! One subscription from its start to its shutdown: its background tasks, and the [runs](super::run) between its pauses.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Publisher, Signal, Source, Subscription, chain, inert};
use metrics::Gauge;
use tokio::time::{sleep, timeout};

use crate::backoff::outage_backoff;
use crate::breaker::Breaker;
use crate::consumer::Consumer;
use crate::consumer::advice::{Advisor, Limits, Load};
use crate::consumer::monitors::Monitors;
use crate::consumer::running::Running;
use crate::consumer::settings::Sizes;
use crate::consumer::supervisor::Supervisor;
use crate::control::Agent;
use crate::environment;
use crate::error::ConsumerError;
use crate::failures::FailureStore;
use crate::health::{RunHealth, SubscriptionHealth};
use crate::lane::sessions::Sessions;
use crate::metrics::{Metrics, name, source_gauge};
use crate::rate_limit::Limiter;
use crate::retention::{Intake, Reporter};
use crate::store::InboxStore;

/// How long the last reports to the database may delay a shutdown. Without them, the instance's rows expire.
const DEREGISTRATION_TIMEOUT: Duration = Duration::from_millis(500);

/// What the subscriptions of one [`Consumer`] share.
pub(super) struct Shared<S: InboxStore> {
    pub(super) consumer: Consumer<S>,
    pub(super) broker: Arc<dyn Broker>,
    /// Set if lanes borrow their connections.
    pub(super) sessions: Option<Sessions<S::Session>>,
    pub(super) limiter: Option<Arc<Limiter>>,
}

/// A subscription that has passed its checks.
pub(super) struct Worker<S: InboxStore> {
    pub(super) shared: Arc<Shared<S>>,
    pub(super) subscription: Subscription,
    pub(super) health: SubscriptionHealth,
    pub(super) metrics: Metrics,
    pub(super) intake: Arc<Intake>,
    pub(super) sizes: Sizes,
    pub(super) load: Load,
    /// Whether another subscription has the same consumer name.
    pub(super) shares_inbox: bool,
    /// With the part of the memory budget that is for its rows.
    pub(super) failures: Option<(Arc<dyn FailureStore>, usize)>,
    pub(super) topology: Signal,
    pub(super) breaker: Arc<Breaker>,
    pub(super) has_opened: bool,
}

/// The connections of a run that has consumed nothing yet.
pub(super) struct Opened<S: InboxStore> {
    pub(super) publisher: Option<Box<dyn Publisher>>,
    pub(super) source: Box<dyn Source>,
    /// One for each lane, unless the lanes share theirs.
    pub(super) sessions: Vec<S::Session>,
}

impl<S: InboxStore> Worker<S> {
    /// `opened` is `None` if the subscription starts paused.
    pub(super) fn spawn(mut self, agent: Option<Agent>, opened: Option<Opened<S>>) -> Running {
        let first = opened.map(|opened| self.start_run(opened));
        let reports = self.monitors(agent).spawn();
        let paused = source_gauge(name::PAUSED, &self.subscription, self.shared.broker.product());
        let (health, counts) = (self.health.clone(), self.metrics.counts());
        let task = environment::spawn(async move {
            let guards = [&self.health.stop, &self.health.ended].map(|token| token.clone().drop_guard());
            let result = self.run(first, &paused).await;
            drop((guards, self));
            let _ = timeout(DEREGISTRATION_TIMEOUT, reports.wait()).await;
            result.inspect(|()| tracing::info!("the consumer has stopped; all finished messages are settled"))
        });
        Running::new(health, counts, task)
    }

    fn monitors(&self, agent: Option<Agent>) -> Monitors<'_> {
        let Self { shared, subscription, health, topology, breaker, .. } = self;
        let settings = &shared.consumer.settings;
        let limits = Limits {
            lanes: self.sizes.lanes,
            max_batch: settings.max_batch,
            prefetch: self.sizes.prefetch,
            can_add_lanes: shared.consumer.store.max_sessions() > 1,
            ordered_keyless: settings.ordered_keyless,
        };
        // In lease mode the lanes wait for their handlers, and with a rate limit a growing lag is intended.
        let has_advice = !shared.consumer.mode.is_leased() && settings.rate_limit.is_none();
        let has_reporter = shared.consumer.retention.is_some() || settings.lag_every.is_some();
        Monitors {
            broker: &shared.broker,
            subscription,
            settings,
            health,
            topology,
            breaker,
            failures: self.failures.clone().map(|(store, _)| store),
            advisor: has_advice.then(|| Advisor::new(self.load.clone(), limits)),
            agent,
            reporter: has_reporter.then(|| {
                let (progress, retention) =
                    (shared.consumer.store.progress_store(), shared.consumer.retention.clone());
                Reporter::new(
                    &shared.broker,
                    subscription,
                    health,
                    &self.intake,
                    &self.metrics,
                    progress,
                    retention,
                )
            }),
        }
    }

    async fn run(&mut self, mut next: Option<Supervisor>, paused: &Gauge) -> Result<(), ConsumerError> {
        let SubscriptionHealth { stop, pause, .. } = self.health.clone();
        loop {
            if let Some(supervisor) = next {
                self.supervise(supervisor).await?;
            }
            if stop.is_cancelled() {
                return Ok(());
            }
            self.health.status().run = None;
            tracing::info!(consumer = %self.subscription.consumer, "the consumer is paused");
            paused.set(1);
            stop.run_until_cancelled(pause.until(false)).await;
            paused.set(0);
            let opened = tokio::select! {
                biased;
                () = stop.cancelled() => None,
                () = pause.until(true) => None,
                opened = self.reopen() => Some(opened?),
            };
            next = opened.map(|opened| self.start_run(opened));
        }
    }

    /// Returns when the run has ended. Only a shutdown leaves handlers running.
    async fn supervise(&self, supervisor: Supervisor) -> Result<(), ConsumerError> {
        let (lanes, dispatch) = (supervisor.lanes.clone(), Arc::clone(&supervisor.dispatch));
        let result = supervisor.supervise(self.sizes.prefetch.into()).await;
        if self.health.stop.is_cancelled() {
            return result;
        }
        if let Err(error) = result {
            tracing::warn!(error = %inert(chain(&error)), "failed to settle all messages before the pause; the broker will redeliver them");
        }
        self.intake.record_loss();
        if self.health.stop.run_until_cancelled(lanes.wait()).await.is_none() {
            let limit = self.shared.consumer.settings.shutdown;
            timeout(limit, lanes.wait()).await.map_err(|_| ConsumerError::ShutdownTimedOut(limit))?;
        }
        self.metrics.lost(dispatch.close().len());
        Ok(())
    }

    /// Retries as an open source would. Cancel safe.
    async fn reopen(&mut self) -> Result<Opened<S>, ConsumerError> {
        let signal = Signal::new("consumer", "resuming");
        self.health.status().run = Some(RunHealth { signals: vec![signal.clone()], ..RunHealth::default() });
        let mut failures = 0;
        loop {
            let error = match self.open().await {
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
