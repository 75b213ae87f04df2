//! Follows the operator's pause, and reports one subscription's state.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, FailureStorage, Fault, StoreError, Subscription, chain, inert};
use tokio::time::{Instant, sleep};

use super::{Activity, ConsumerControl, Instance, InstanceState};
use crate::environment;
use crate::health::SubscriptionHealth;
use crate::metrics::outcome::{Counts, Outcome};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Also the interval at which missing tables are checked again.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Agent {
    store: Arc<dyn ConsumerControl>,
    consumer: ConsumerName,
    identity: Instance,
    health: SubscriptionHealth,
    counts: Counts,
    failures: FailureStorage,
    has_tables: bool,
}

impl Agent {
    /// Reads the pause before the source is opened, so that a restart during a pause receives nothing.
    pub(crate) async fn start(
        store: Arc<dyn ConsumerControl>,
        subscription: &Subscription,
        id: &str,
        health: SubscriptionHealth,
        counts: Counts,
    ) -> Result<Self, StoreError> {
        let consumer = subscription.consumer.clone();
        let has_tables = match store.check().await {
            Ok(()) => true,
            Err(error) if error.fault() == Fault::Schema => {
                tracing::warn!(%consumer, error = %inert(chain(&error)), "operators can neither list nor pause this instance");
                false
            }
            Err(error) => return Err(error),
        };
        let identity = Instance {
            consumer: consumer.to_string(),
            source: subscription.source.clone(),
            id: id.to_owned(),
            ..Instance::default()
        };
        let agent =
            Self { store, consumer, identity, health, counts, failures: subscription.failures, has_tables };
        if has_tables {
            agent.read_pause().await?;
        }
        Ok(agent)
    }

    /// Runs until the subscription has ended.
    pub(crate) async fn run(mut self) {
        while !self.has_tables {
            if !self.wait(HEARTBEAT_INTERVAL).await {
                return;
            }
            self.has_tables = self.store.check().await.is_ok();
        }
        // Separately, because a heartbeat may wait for SQLite's write lock.
        tokio::join!(self.follow_pause(), self.send_heartbeats());
    }

    async fn wait(&self, time: Duration) -> bool {
        self.health.ended.run_until_cancelled(sleep(time)).await.is_some()
    }

    async fn follow_pause(&self) {
        let mut failures = 0_u64;
        while self.wait(POLL_INTERVAL).await {
            let result = self.read_pause().await;
            failures = if result.is_ok() { 0 } else { failures + 1 };
            // One dead connection is not yet an outage.
            if let (Err(error), 2) = (result, failures) {
                tracing::warn!(
                    consumer = %self.consumer, error = %inert(chain(&error)),
                    "failed to read whether the consumer is paused; keeping its state"
                );
            }
        }
    }

    async fn read_pause(&self) -> Result<(), StoreError> {
        let pause = self.store.pauses(Some(&self.consumer)).await?.pop();
        if self.health.pause.set_by_operator(pause.is_some())
            && let Some(pause) = pause
        {
            tracing::warn!(
                consumer = %self.consumer, reason = %inert(&pause.reason),
                "an operator has paused the consumer; `aftercommit consumer resume` ends the pause"
            );
        }
        Ok(())
    }

    async fn send_heartbeats(&self) {
        let (mut recorded, mut due, mut reported) = (None, Instant::now(), [0; 3]);
        loop {
            let instance = self.instance();
            if recorded.as_ref() != Some(&instance) || Instant::now() >= due {
                // The lanes report an unavailable database.
                match self.store.heartbeat(&instance).await {
                    Ok(()) => {
                        (recorded, due) = (Some(instance), Instant::now() + HEARTBEAT_INTERVAL);
                        self.report_activity(&mut reported).await;
                    }
                    Err(error) => {
                        tracing::debug!(error = %inert(chain(&error)), "failed to record a heartbeat")
                    }
                }
            }
            if !self.wait(POLL_INTERVAL).await {
                break;
            }
        }
        if let Err(error) = self.store.deregister(&self.identity).await {
            tracing::debug!(error = %inert(chain(&error)), "failed to deregister the instance; it will expire");
        }
        self.report_activity(&mut reported).await;
    }

    /// Records the outcomes since those that were `reported`.
    async fn report_activity(&self, reported: &mut [u64; 3]) {
        let [applied, rejected, retried, dead] =
            [Outcome::Applied, Outcome::Rejected, Outcome::Retried, Outcome::Parked]
                .map(|it| self.counts.get(it));
        let totals = [applied + rejected, retried, dead];
        let [handled, retried, dead_lettered] = std::array::from_fn(|index| totals[index] - reported[index]);
        let Instance { consumer, source, .. } = self.identity.clone();
        let activity = Activity {
            consumer,
            source,
            minutes_ago: 0,
            failures: self.failures,
            handled,
            retried,
            dead_lettered,
        };
        match self.store.record_activity(&activity).await {
            Ok(()) => *reported = totals,
            Err(error) => tracing::debug!(error = %inert(chain(&error)), "failed to record the activity"),
        }
    }

    fn instance(&self) -> Instance {
        let issue = self.health.not_ready().into_iter().next();
        let state = match &issue {
            _ if self.health.is_paused() => InstanceState::Paused,
            _ if self.health.pause.any() => InstanceState::Pausing,
            Some(issue) if issue.part == crate::breaker::PART => InstanceState::CircuitOpen,
            Some(_) => InstanceState::NotReady,
            None => InstanceState::Running,
        };
        let status = self.health.status();
        let current =
            issue.map(|issue| (format!("{}: {}", issue.part, issue.reason), environment::now_utc()));
        let (last_error, last_error_at) = current.or_else(|| status.last_error.clone()).unzip();
        Instance { state, lag: status.lag, last_error, last_error_at, ..self.identity.clone() }
    }
}
