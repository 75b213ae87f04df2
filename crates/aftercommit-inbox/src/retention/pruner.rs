//! Prunes in the background, once the consumer has caught up with the broker.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Capabilities, ConsumerName, Settlement, chain, inert};
use time::OffsetDateTime;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Prune, Report, Retention, RetentionStore};
use crate::health::SubscriptionHealth;
use crate::metrics::Metrics;

/// Samples per report.
const SAMPLES: u32 = 20;

/// An instance's state at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sample {
    NotReady,
    /// The broker may have more messages than the instance takes.
    Saturated,
    KeepingUp,
}

#[derive(Clone)]
pub(crate) struct Pruner {
    pub(crate) store: Arc<dyn RetentionStore>,
    pub(crate) consumer: ConsumerName,
    pub(crate) retention: Retention,
    pub(crate) metrics: Metrics,
}

impl Pruner {
    pub(crate) fn spawn(self, health: SubscriptionHealth, capabilities: Capabilities) {
        // One unsettled delivery then makes the broker redeliver those after it.
        let has_offsets = capabilities.settlement == Settlement::UpTo;
        let (stop, metrics) = (health.stop.clone(), self.metrics.clone());
        let sample = move |window| {
            if !health.not_ready().is_empty() {
                Sample::NotReady
            } else if metrics.is_saturated(&capabilities) || has_offsets && health.has_slow_delivery(window) {
                Sample::Saturated
            } else {
                Sample::KeepingUp
            }
        };
        tokio::spawn(self.run(sample, stop));
    }

    async fn run(self, sample: impl Fn(Duration) -> Sample + Send + Sync, stop: CancellationToken) {
        let mut report = Report {
            archives: self.retention.archive,
            ..Report::new(self.consumer.clone(), self.retention.age)
        };
        // Two reports per quiet period, so that an instance that stays behind never looks quiet.
        let window = report.quiet / 2;
        let mut pruning: Option<JoinHandle<()>> = None;
        let mut warn_at = Instant::now() + report.interval;
        loop {
            let mut is_unreported = false;
            match self.store.report(&report).await {
                Ok(Some(now)) if pruning.as_ref().is_none_or(JoinHandle::is_finished) => {
                    pruning = Some(tokio::spawn(self.clone().prune(now, stop.clone())));
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(consumer = %self.consumer, error = %inert(chain(&error)), "failed to update the retention state");
                    is_unreported = report.is_behind;
                }
            }
            let Some(is_behind) = stop.run_until_cancelled(is_behind(&sample, window)).await else { return };
            report.is_behind = is_behind || is_unreported;
            if is_behind && Instant::now() >= warn_at {
                tracing::warn!(consumer = %self.consumer, "the inbox is not pruned while the consumer is not ready or has a backlog");
            } else if is_behind {
                continue;
            }
            warn_at = Instant::now() + report.interval;
        }
    }

    async fn prune(self, now: OffsetDateTime, stop: CancellationToken) {
        let Self { store, consumer, retention, metrics } = self;
        let prune = Prune { archive: retention.archive, ..Prune::new(consumer.clone(), now - retention.age) };
        let mut counted = 0;
        let count = |total: super::Pruned| {
            metrics.pruned(total.records - std::mem::replace(&mut counted, total.records))
        };
        match prune.run(&*store, &stop, count).await {
            Ok(pruned) => {
                tracing::info!(%consumer, records = pruned.records, attempts = pruned.attempts, "pruned the inbox");
            }
            Err(error) => {
                tracing::warn!(%consumer, error = %inert(chain(&error)), "failed to prune the inbox; retrying later")
            }
        }
    }
}

/// Watches for one window. Short bursts do not count as a backlog.
async fn is_behind(sample: &(impl Fn(Duration) -> Sample + Sync), window: Duration) -> bool {
    let (mut was_not_ready, mut saturated) = (false, 0);
    for _ in 0..SAMPLES {
        sleep(window / SAMPLES).await;
        match sample(window) {
            Sample::NotReady => was_not_ready = true,
            Sample::Saturated => saturated += 1,
            Sample::KeepingUp => {}
        }
    }
    was_not_ready || saturated * 4 > SAMPLES
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use aftercommit_core::{Fault, StoreError};
    use async_trait::async_trait;

    use super::*;

    /// Keeps the reports. Allows a prune whenever the instance is not behind.
    #[derive(Default)]
    struct Store {
        reports: Mutex<Vec<bool>>,
        failing_reports: Vec<usize>,
        cutoffs: Mutex<Vec<OffsetDateTime>>,
    }

    #[async_trait]
    impl RetentionStore for Store {
        async fn check_retention(&self) -> Result<(), StoreError> {
            Ok(())
        }

        async fn report(&self, report: &Report) -> Result<Option<OffsetDateTime>, StoreError> {
            let mut reports = self.reports.lock().unwrap();
            reports.push(report.is_behind);
            if self.failing_reports.contains(&(reports.len() - 1)) {
                return Err(StoreError::new(Fault::Unavailable, "unavailable"));
            }
            Ok((!report.is_behind).then_some(OffsetDateTime::UNIX_EPOCH))
        }

        async fn prune_records(&self, prune: &Prune, _: &mut Option<String>) -> Result<u64, StoreError> {
            self.cutoffs.lock().unwrap().push(prune.before);
            Ok(0)
        }

        async fn prune_attempts(&self, _: &Prune) -> Result<u64, StoreError> {
            Ok(0)
        }
    }

    /// Runs for three and a half minutes; `sample` takes the seconds since the start.
    async fn run(store: Store, sample: fn(u64) -> Sample) -> (Vec<bool>, Vec<OffsetDateTime>) {
        let (store, consumer) = (Arc::new(store), ConsumerName::new("billing").unwrap());
        let metrics = Metrics::new(&consumer, "any");
        let pruner = Pruner { store: store.clone(), consumer, retention: Retention::days(7), metrics };
        let (stop, start) = (CancellationToken::new(), Instant::now());
        let running = tokio::spawn(pruner.run(move |_| sample(start.elapsed().as_secs()), stop.clone()));
        sleep(Duration::from_secs(210)).await;
        stop.cancel();
        running.await.unwrap();
        (store.reports.lock().unwrap().clone(), store.cutoffs.lock().unwrap().clone())
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_and_a_backlog_count_as_behind() {
        let sample = |second| if second < 100 { Sample::Saturated } else { Sample::KeepingUp };
        let (reports, cutoffs) = run(Store::default(), sample).await;
        assert_eq!(reports, [true, true, true, false]);
        assert_eq!(cutoffs, [OffsetDateTime::UNIX_EPOCH - time::Duration::days(7)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_outage_counts_as_behind_and_a_short_burst_does_not() {
        let sample = |second| match second {
            10..20 => Sample::Saturated,
            90..93 => Sample::NotReady,
            _ => Sample::KeepingUp,
        };
        assert_eq!(run(Store::default(), sample).await.0, [true, false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn being_behind_is_reported_until_the_database_has_recorded_it() {
        let store = Store { failing_reports: vec![0, 1], ..Store::default() };
        assert_eq!(run(store, |_| Sample::KeepingUp).await.0, [true, true, true, false]);
    }
}
