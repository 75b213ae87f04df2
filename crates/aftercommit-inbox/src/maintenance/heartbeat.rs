//! Reports the subscription's state and activity to operators.

use std::time::Duration;

use aftercommit_core::driver::facts::{Condition, ConditionKind, HEARTBEAT_INTERVAL};
use aftercommit_core::driver::{chain, inert};
use tokio::time::Instant;

use super::blocked::HeldWatch;
use super::error_log::ErrorLog;
use super::{Maintenance, pause};
use crate::control::{Activity, Instance, InstanceState};
use crate::environment;
use crate::health::HealthIssue;
use crate::metrics::outcome::Outcome;
use crate::settle::COPY_PARTS;

/// See [`ConditionKind::NoProgress`].
const NO_PROGRESS_AFTER: Duration = Duration::from_mins(1);

/// What the database has of this instance's activity.
struct ReportedActivity {
    /// The handled, retried and dead-lettered messages.
    totals: [u64; 3],
    /// When the next minute gets its row, even without any outcome.
    due: Instant,
    errors: ErrorLog,
}

impl Maintenance {
    pub(super) async fn send_heartbeats(&self) {
        let mut instance = Instance::default();
        let mut due = Instant::now();
        let mut errors = ErrorLog::default();
        let mut reported = ReportedActivity { totals: [0; 3], due, errors: ErrorLog::default() };
        let mut progress = (0, due);
        let mut held = HeldWatch::default();
        loop {
            let mut current = self.describe(&instance, self.time_without_progress(&mut progress));
            let blocked = held.observe(&self.subscription, self.health.held_behind());
            current.conditions.extend(blocked.map(|it| it.continuing(&instance.conditions)));
            if current != instance || Instant::now() >= due {
                instance = current;
                due = self.settings.ticks.next(HEARTBEAT_INTERVAL);
                if errors.observe("record a heartbeat", self.control.heartbeat(&instance).await).is_err() {
                    due = Instant::now();
                } else {
                    self.report_activity(&mut reported).await;
                }
            }
            if !self.tick(pause::INTERVAL).await {
                break;
            }
        }
        if let Err(error) = self.control.deregister(&instance).await {
            tracing::debug!(error = %inert(chain(&error)), "failed to deregister the instance; it will expire");
        }
        self.report_activity(&mut reported).await;
    }

    /// Records the outcomes since those that were `reported`.
    async fn report_activity(&self, reported: &mut ReportedActivity) {
        let counts = self.metrics.counts.clone();
        let [applied, rejected, retried, dead] =
            [Outcome::Applied, Outcome::Rejected, Outcome::Retried, Outcome::DeadLettered]
                .map(|it| counts.get(it));
        let totals = [applied + rejected, retried, dead];
        if totals == reported.totals && Instant::now() < reported.due {
            return;
        }
        let activity = Activity {
            consumer: self.subscription.consumer.to_string(),
            source: self.subscription.source.clone(),
            minutes_ago: 0,
            failures: self.subscription.failures,
            handled: totals[0] - reported.totals[0],
            retried: totals[1] - reported.totals[1],
            dead_lettered: totals[2] - reported.totals[2],
        };
        let recorded = self.control.record_activity(&activity).await;
        if reported.errors.observe("record the activity", recorded).is_ok() {
            reported.totals = totals;
            reported.due = self.settings.ticks.next(Duration::from_mins(1));
        }
    }

    /// For how long the source has had a lag while the number of `settled` deliveries has not changed.
    fn time_without_progress(&self, (settled, since): &mut (u64, Instant)) -> Duration {
        let total = self.metrics.settlements();
        let lag = self.health.status().lag;
        let has_progressed = total != *settled;
        *settled = total;
        let has_lag = lag.is_some_and(|lag| lag != 0);
        if has_progressed || !has_lag || self.health.pause.any() {
            *since = Instant::now();
        }
        since.elapsed()
    }

    /// Empty unless the lag may consist of messages that no consumer can receive. An unsettled delivery proves a stall on any broker.
    fn doubt_about_lag(&self) -> String {
        let counts = self.intake.as_ref().map(|intake| intake.snapshot()).unwrap_or_default();
        let has_unsettled = counts.settled < counts.received;
        if has_unsettled || self.broker.has_exact_counts() {
            return String::new();
        }
        format!(
            "{} cannot tell whether those messages are aborted, delayed or filtered out",
            self.broker.product()
        )
    }

    fn issues(&self) -> Vec<HealthIssue> {
        let mut issues = self.health.not_ready();
        let status = self.health.status();
        let own = status.reported.iter().filter(|(source, _)| *source == self.subscription.source);
        issues.extend(own.filter_map(|(_, signal)| HealthIssue::of(signal)));
        issues
    }

    fn conditions(&self, issues: &[HealthIssue], without_progress: Duration) -> Vec<Condition> {
        let now = environment::now_utc();
        let obstacle = self.health.status().retention_obstacle.clone();
        let refused = issues.iter().find(|it| COPY_PARTS.contains(&it.part));
        let is_stalled = without_progress >= NO_PROGRESS_AFTER;
        let is_ready_to_rebuild = self.health.is_paused() && self.settings.rebuild_obstacle.is_none();
        let observed = [
            (ConditionKind::NotReady, issues.first().map(HealthIssue::to_string), now),
            (ConditionKind::Paused, self.health.pause.any().then(String::new), now),
            (ConditionKind::CopyRefused, refused.map(|it| it.reason.clone()), now),
            (ConditionKind::NoProgress, is_stalled.then(|| self.doubt_about_lag()), now - without_progress),
            (ConditionKind::RetentionBlocked, obstacle, now),
            (ConditionKind::ReadyToRebuild, is_ready_to_rebuild.then(String::new), now),
        ];
        observed
            .into_iter()
            .filter_map(|(kind, reason, since)| Some(Condition::new(kind, &reason?, since)))
            .collect()
    }

    /// A condition, and a reason for not being ready, keep the times that they have in `previous`.
    pub(super) fn describe(&self, previous: &Instance, without_progress: Duration) -> Instance {
        let issues = self.issues();
        let conditions = self.conditions(&issues, without_progress).into_iter();
        let conditions = conditions.map(|it| it.continuing(&previous.conditions)).collect();
        let issue = issues.first();
        let state = match &issue {
            _ if self.health.is_paused() => InstanceState::Paused,
            _ if self.health.pause.any() => InstanceState::Pausing,
            Some(issue) if issue.part == crate::scheduler::breaker::PART => InstanceState::CircuitOpen,
            Some(_) => InstanceState::NotReady,
            None => InstanceState::Running,
        };
        let status = self.health.status();
        let reason = issue.map(HealthIssue::to_string);
        let since = previous.last_error_at.filter(|_| previous.last_error == reason);
        let current = reason.map(|reason| (reason, since.unwrap_or_else(environment::now_utc)));
        let (last_error, last_error_at) = current.or_else(|| status.last_error.clone()).unzip();
        let consumer = self.subscription.consumer.to_string();
        let source = self.subscription.source.clone();
        let id = self.instance.clone();
        let lag = status.lag;
        Instance {
            consumer,
            source,
            id,
            state,
            lag,
            last_error,
            last_error_at,
            conditions,
            wiring: self.wiring.clone(),
            ..Instance::default()
        }
    }
}
