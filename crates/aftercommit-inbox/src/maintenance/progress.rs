//! Samples the broker's progress, and records one subscription's [`Watermark`].
//!
//! An instance without a retention reports too, for `inbox prune` and for other sources of the same consumer.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::{Progress, chain};
use tokio::time::{sleep, timeout};

use super::Maintenance;
use super::error_log::ErrorLog;
use crate::lease::new_token;
use crate::retention::{
    Intake, MAX_REPORT_INTERVAL, ProgressReport, Pruner, REDELIVERY_TIME, Recorded, Watermark,
};

/// The interval doubles from this, so that an instance that lives for a minute records progress too.
const FIRST_INTERVAL: Duration = Duration::from_secs(3);

const BROKER_TIMEOUT: Duration = Duration::from_secs(30);

struct ProgressRecorder<'a> {
    context: &'a Maintenance,
    intake: &'a Intake,
    interval: Duration,
    watermark: Watermark,
    report: ProgressReport,
    /// The last report under the previous id, until it is recorded.
    superseded: Option<ProgressReport>,
    /// Whether a report may have been stored.
    has_reported: bool,
    errors: ErrorLog,
}

impl Maintenance {
    pub(super) fn pruner(&self) -> Option<Pruner> {
        let Self { store, subscription, broker, metrics, health, .. } = self;
        let stop = health.stop.clone();
        Some(Pruner::new(
            self.retention?,
            Arc::clone(store),
            subscription,
            broker.product(),
            metrics.clone(),
            stop,
        ))
    }

    /// Runs until the subscription has ended.
    pub(super) async fn report_progress(self: Arc<Self>, pruner: Option<Pruner>) {
        let Self { subscription, intake: Some(intake), .. } = &*self else { return };
        let retention = self.retention;
        let broker = self.broker.product();
        let recorder = ProgressRecorder {
            context: &self,
            intake,
            interval: retention.map_or(MAX_REPORT_INTERVAL, |retention| retention.report_interval()),
            watermark: Watermark::default(),
            report: ProgressReport::first(subscription, broker, retention),
            superseded: None,
            has_reported: false,
            errors: ErrorLog::default(),
        };
        recorder.run(pruner).await;
    }
}

impl ProgressRecorder<'_> {
    async fn run(mut self, mut pruner: Option<Pruner>) {
        let stop = self.context.health.stop.clone();
        let mut wait = FIRST_INTERVAL.min(self.interval);
        // A new source must prevent pruning at once.
        let mut recorded = if pruner.is_some() { self.record().await.ok() } else { None };
        while stop.run_until_cancelled(sleep(wait)).await.is_some() {
            wait = (wait * 2).min(self.interval);
            if recorded.is_none() {
                recorded = self.record().await.ok();
            }
            let Some(sampled) = stop.run_until_cancelled(self.sample(recorded.as_ref())).await else { break };
            self.report.prune_interval = pruner.as_ref().and_then(Pruner::request);
            let result = self.record().await;
            self.report.prune_interval = None;
            if let Some(pruner) = &mut pruner {
                pruner.update(&result, sampled.err());
                self.context.health.status().retention_obstacle.clone_from(&pruner.obstacle);
            }
            recorded = result.ok();
        }
        self.context.health.ended.cancelled().await;
        if self.has_reported {
            // If this fails, the previous report only expires later.
            let _ = self.record().await;
        }
    }

    /// Fails with the reason why the watermark cannot advance. Cancel safe.
    async fn sample(&mut self, previous: Option<&Recorded>) -> Result<(), String> {
        let Some(Recorded { now, sources, .. }) = previous else { return Ok(()) };
        self.require_ready()?;
        let Maintenance { broker, subscription, .. } = self.context;
        self.follow_replay_window().await?;
        let progress = match timeout(BROKER_TIMEOUT, broker.progress(subscription)).await {
            Ok(Ok(Progress::Unknown(reason))) => return Err(reason),
            Ok(progress) => progress.map_err(|error| chain(&error))?,
            Err(_) => {
                return Err(format!("the broker did not report its progress within {BROKER_TIMEOUT:?}"));
            }
        };
        let counts = self.intake.counts().await;
        self.require_ready()?;
        let own =
            sources.iter().find(|it| it.broker == self.report.broker && it.source == self.report.source);
        self.watermark.observe(*now, progress, counts, own.and_then(|own| own.delivered_through));
        if self.watermark.take_interruption() {
            self.superseded = Some(ProgressReport {
                expires_in: self.clock_margin() + self.watermark.redelivery_delay,
                ..self.report.clone()
            });
            self.report.instance = new_token();
        }
        Ok(())
    }

    /// A derived retention holds only for the moment at which the broker was asked, so the watermark advances only together with it.
    async fn follow_replay_window(&mut self) -> Result<(), String> {
        let Maintenance { broker, subscription, retention: Some(retention), .. } = self.context else {
            return Ok(());
        };
        let age = timeout(BROKER_TIMEOUT, retention.current_age(&**broker, subscription)).await;
        let age = age.unwrap_or(Ok(None)).map_err(|error| chain(&error))?;
        let unknown = || {
            format!(
                "it is no longer known how long {} keeps its messages; check its retention settings, or set an inbox retention",
                subscription.source
            )
        };
        self.report.retention = Some(age.ok_or_else(unknown)?);
        Ok(())
    }

    fn require_ready(&mut self) -> Result<(), String> {
        let reason = match self.context.health.not_ready().first() {
            Some(issue) => format!("this instance is not ready: {}: {}", issue.part, issue.reason),
            None if self.context.health.pause.any() && !self.context.health.is_paused() => {
                "this instance is pausing".to_owned()
            }
            None => return Ok(()),
        };
        self.watermark.interrupt();
        Err(reason)
    }

    async fn record(&mut self) -> Result<Recorded, String> {
        let store = &self.context.store;
        self.has_reported = true;
        let holding_time = match self.context.health.ended.is_cancelled() {
            false => self.holding_time(),
            true if self.watermark.has_unreported_loss(self.intake.snapshot()) => self.clock_margin(),
            true => Duration::ZERO,
        };
        self.report.expires_in = holding_time + self.watermark.redelivery_delay;
        self.report.delivered_through = self.watermark.delivered_through;
        self.report.consumed_through = self.watermark.consumed_through;
        let recorded = store.record_progress(&self.report).await;
        let recorded =
            self.errors.observe("record the source's progress", recorded).map_err(|error| chain(&error))?;
        if let Some(superseded) = self.superseded.take() {
            // If this fails, that report only expires later.
            let _ = store.record_progress(&superseded).await;
        }
        Ok(recorded)
    }

    /// Added to the time of a loss, so that a step of the database's clock cannot make an earlier sample pass for a later one.
    fn clock_margin(&self) -> Duration {
        self.holding_time() / 3
    }

    /// How long the other instances must assume that this one is running.
    fn holding_time(&self) -> Duration {
        let unnoticed = match self.report.retention {
            _ if self.watermark.is_acknowledged => Duration::ZERO,
            Some(retention) => REDELIVERY_TIME.min(retention / 4),
            None => REDELIVERY_TIME,
        };
        unnoticed.max(self.interval * 3)
    }
}
