//! Reports the subscription's state and activity to operators.

use std::time::Duration;

use aftercommit_core::{chain, inert};
use tokio::time::Instant;

use super::{Maintenance, pause};
use crate::control::{Activity, ConsumerControl, Instance, InstanceState};
use crate::environment;
use crate::metrics::outcome::Outcome;

/// A change of the state is reported sooner.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);

impl Maintenance {
    pub(super) async fn send_heartbeats(&self, store: &dyn ConsumerControl) {
        let (mut instance, mut due) = (Instance::default(), Instant::now());
        let mut reported = ([0; 3], due);
        loop {
            let current = self.describe(&instance);
            if current != instance || Instant::now() >= due {
                (instance, due) = (current, self.settings.ticks.next(INTERVAL));
                if let Err(error) = store.heartbeat(&instance).await {
                    // The lanes report an unavailable database.
                    tracing::debug!(error = %inert(chain(&error)), "failed to record a heartbeat");
                    due = Instant::now();
                } else {
                    self.report_activity(store, &mut reported).await;
                }
            }
            if !self.tick(pause::INTERVAL).await {
                break;
            }
        }
        if let Err(error) = store.deregister(&instance).await {
            tracing::debug!(error = %inert(chain(&error)), "failed to deregister the instance; it will expire");
        }
        self.report_activity(store, &mut reported).await;
    }

    /// Records the outcomes since those that were `reported`. Without any, the next minute's row is `due`.
    async fn report_activity(&self, store: &dyn ConsumerControl, (reported, due): &mut ([u64; 3], Instant)) {
        let counts = self.metrics.counts.clone();
        let [applied, rejected, retried, dead] =
            [Outcome::Applied, Outcome::Rejected, Outcome::Retried, Outcome::Parked].map(|it| counts.get(it));
        let totals = [applied + rejected, retried, dead];
        if totals == *reported && Instant::now() < *due {
            return;
        }
        let activity = Activity {
            consumer: self.subscription.consumer.to_string(),
            source: self.subscription.source.clone(),
            minutes_ago: 0,
            failures: self.subscription.failures,
            handled: totals[0] - reported[0],
            retried: totals[1] - reported[1],
            dead_lettered: totals[2] - reported[2],
        };
        match store.record_activity(&activity).await {
            Ok(()) => (*reported, *due) = (totals, self.settings.ticks.next(Duration::from_mins(1))),
            Err(error) => tracing::debug!(error = %inert(chain(&error)), "failed to record the activity"),
        }
    }

    /// A reason for not being ready keeps the time that it has in `previous`.
    fn describe(&self, previous: &Instance) -> Instance {
        let issue = self.health.not_ready().into_iter().next();
        let state = match &issue {
            _ if self.health.is_paused() => InstanceState::Paused,
            _ if self.health.pause.any() => InstanceState::Pausing,
            Some(issue) if issue.part == crate::scheduler::breaker::PART => InstanceState::CircuitOpen,
            Some(_) => InstanceState::NotReady,
            None => InstanceState::Running,
        };
        let status = self.health.status();
        let reason = issue.map(|issue| format!("{}: {}", issue.part, issue.reason));
        let since = previous.last_error_at.filter(|_| previous.last_error == reason);
        let current = reason.map(|reason| (reason, since.unwrap_or_else(environment::now_utc)));
        let (last_error, last_error_at) = current.or_else(|| status.last_error.clone()).unzip();
        let (consumer, source) = (self.subscription.consumer.to_string(), self.subscription.source.clone());
        let (id, lag) = (self.instance.clone(), status.lag);
        Instance { consumer, source, id, state, lag, last_error, last_error_at, ..Instance::default() }
    }
}
