//! Prunes in the background when it is this instance's turn, and reports what prevents pruning.

use std::sync::Arc;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{ConsumerName, Signal, Subscription};
use metrics::Gauge;
use time::OffsetDateTime;
use tokio::task::JoinHandle;
use tokio::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

use super::{Prune, Pruned, REDELIVERY_TIME, Recorded, Retention, RetentionStore, SourceProgress};
use crate::environment;
use crate::metrics::{Metrics, name, source_gauge};

const MIN_WARNING_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct Pruner {
    store: Arc<dyn RetentionStore>,
    consumer: ConsumerName,
    retention: Retention,
    /// The minimum time between two prunes.
    interval: Duration,
    metrics: Arc<Metrics>,
    lag: Gauge,
    blocked: Gauge,
    stop: CancellationToken,
    /// By then, the other sources of a first deploy have reported.
    first_prune_at: Instant,
    warn_at: Instant,
    pruning: Option<JoinHandle<()>>,
    /// Down if the last prune was refused, as for a missing privilege.
    last_prune: Signal,
    /// Why the inbox is not pruned, as of the last update.
    pub(crate) obstacle: Option<String>,
}

impl Pruner {
    pub(crate) fn new(
        retention: Retention,
        store: Arc<dyn RetentionStore>,
        subscription: &Subscription,
        broker: &'static str,
        metrics: Arc<Metrics>,
        stop: CancellationToken,
    ) -> Self {
        // Two minutes cover the brokers' session timeouts. A prune reads the whole inbox, so it runs only hourly.
        let first_delay = (retention.age / 10).clamp(Duration::from_secs(2), Duration::from_mins(2));
        let interval = (retention.age / 24).clamp(first_delay, Duration::from_hours(1));
        let [lag, blocked] = [name::RETENTION_LAG, name::RETENTION_BLOCKED]
            .map(|name| source_gauge(name, subscription, broker));
        lag.set(f64::NAN);
        Self {
            first_prune_at: Instant::now() + first_delay,
            warn_at: Instant::now(),
            store,
            consumer: subscription.consumer.clone(),
            retention,
            interval,
            metrics,
            lag,
            blocked,
            stop,
            pruning: None,
            last_prune: Signal::up("retention"),
            obstacle: None,
        }
    }

    /// Returns the interval between prunes if this instance can start one.
    pub(crate) fn request(&self) -> Option<Duration> {
        let is_free = self.pruning.as_ref().is_none_or(JoinHandle::is_finished);
        (is_free && Instant::now() >= self.first_prune_at).then_some(self.interval)
    }

    /// `obstacle` is why this instance's own watermark did not advance.
    pub(crate) fn update(&mut self, recorded: &Result<Recorded, String>, obstacle: Option<String>) {
        let recorded = match recorded {
            Ok(recorded) => recorded,
            Err(error) => return self.report(None, Some(error.clone())),
        };
        // Another program may read a source for this inbox that can redeliver a message of any age.
        let unlimited = recorded.sources.iter().find(|source| source.retention.is_none());
        if let Some(SourceProgress { source, .. }) = unlimited.filter(|_| self.retention.is_derived()) {
            let reason = format!(
                "the instances of {source} keep their inbox records for ever; set a retention for all sources"
            );
            return self.report(None, Some(reason));
        }
        if let Some(cutoff) = recorded.cutoff().filter(|_| recorded.may_prune) {
            self.start(cutoff);
        }
        let Some(SourceProgress { source, consumed_through, is_active, .. }) =
            SourceProgress::slowest(&recorded.sources)
        else {
            return;
        };
        let reason = if *is_active {
            // A new source's progress can stay unknown until the reports of its first instances have expired.
            let unknown_for = consumed_through.is_none().then(|| self.retention.age.min(2 * REDELIVERY_TIME));
            let is_starting = Instant::now() < self.first_prune_at + unknown_for.unwrap_or_default();
            obstacle.or_else(|| {
                (!is_starting)
                    .then(|| format!("{source} has an old backlog, or an instance that is not ready"))
            })
        } else {
            Some(format!(
                "no instance consumes {source}; if it is retired, run `aftercommit consumer retire`"
            ))
        };
        self.report(consumed_through.map(|through| recorded.now - through), reason);
    }

    fn report(&mut self, lag: Option<time::Duration>, reason: Option<String>) {
        let is_blocked = lag.is_none_or(|lag| lag > self.retention.age);
        self.lag.set(lag.map_or(f64::NAN, time::Duration::as_seconds_f64));
        self.blocked.set(u8::from(is_blocked || !self.last_prune.is_up()));
        let reason = reason.filter(|_| is_blocked);
        self.obstacle = self.last_prune.reason().or_else(|| reason.clone());
        if let Some(reason) = reason.filter(|_| Instant::now() >= self.warn_at) {
            self.warn_at = Instant::now() + self.interval.max(MIN_WARNING_INTERVAL);
            tracing::warn!(
                consumer = %self.consumer, reason = %inert(&reason),
                "the inbox is not pruned, because a source is not known to be consumed"
            );
        }
    }

    fn start(&mut self, cutoff: OffsetDateTime) {
        let prune = Prune { archive: self.retention.archive, ..Prune::new(self.consumer.clone(), cutoff) };
        let store = Arc::clone(&self.store);
        let metrics = self.metrics.clone();
        let stop = self.stop.clone();
        let last_prune = self.last_prune.clone();
        self.pruning = Some(environment::spawn(async move {
            let consumer = &prune.consumer;
            let mut counted = 0;
            let count = |total: Pruned| {
                metrics.pruned.increment(total.records - std::mem::replace(&mut counted, total.records))
            };
            let result = prune.run(&*store, &stop, count).await;
            match &result {
                Err(error) if !error.is_retryable() => last_prune.set_down(chain(error)),
                _ => last_prune.set_up(),
            }
            match result {
                Ok(pruned) => {
                    tracing::info!(%consumer, records = pruned.records, attempts = pruned.attempts, "pruned the inbox");
                }
                Err(error) => {
                    tracing::warn!(%consumer, error = %inert(chain(&error)), "failed to prune the inbox; retrying later");
                }
            }
        }));
    }
}
