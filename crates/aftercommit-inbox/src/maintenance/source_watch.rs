//! Notices that the source was deleted or replaced, reports that as a possible loss, and declares it again.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::source::LossRecorder as _;
use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{SourceState, StoreError};
use tokio::time::{Instant, timeout};

use super::{Maintenance, SHORT_INTERVAL, pause};
use crate::consumer::losses::Recorder;

const TIMEOUT: Duration = Duration::from_secs(30);

/// How long a source stays missing before it is declared. An operator may be recreating it with other settings. The relays of other
/// databases must also see the gap, and they check every 15 s by default.
const GRACE: Duration = Duration::from_secs(20);

struct SourceWatch<'a> {
    context: &'a Maintenance,
    /// The source's identity, once the database has it too.
    id: Option<String>,
    missing_since: Option<Instant>,
    has_declared: bool,
    /// Logged once, however often it recurs.
    declare_error: Option<String>,
}

impl Maintenance {
    /// Runs until it is cancelled, or the subscription has ended.
    pub(super) async fn watch_source(self: Arc<Self>) {
        let mut watch = SourceWatch {
            context: &self,
            id: None,
            missing_since: None,
            has_declared: false,
            declare_error: None,
        };
        loop {
            watch.check().await;
            // The new source's identity would otherwise be reported as another loss, after an operator may have acknowledged this one.
            if std::mem::take(&mut watch.has_declared) {
                watch.check().await;
            }
            let checked_at = Instant::now();
            while checked_at.elapsed() < watch.interval() {
                if !self.tick(pause::INTERVAL).await {
                    return;
                }
            }
        }
    }
}

impl SourceWatch<'_> {
    fn interval(&self) -> Duration {
        let usual = self.context.settings.check_every;
        let is_source_down = self.context.health.not_ready().iter().any(|issue| issue.part == "source");
        if is_source_down || self.missing_since.is_some() { usual.min(SHORT_INTERVAL) } else { usual }
    }

    async fn check(&mut self) {
        let Maintenance { broker, subscription, .. } = self.context;
        let state = timeout(TIMEOUT, broker.source_state(subscription)).await;
        match state.unwrap_or(Ok(SourceState::Unknown)) {
            Ok(SourceState::Missing) => self.on_missing().await,
            Ok(SourceState::Present) => self.on_present(),
            Ok(SourceState::Identified(id)) => {
                self.on_present();
                if let Err(error) = self.compare(id).await {
                    tracing::debug!(error = %inert(chain(&error)), "failed to record the source's identity");
                }
            }
            Ok(_) => {}
            // The source's health already reports an unavailable broker.
            Err(error) => tracing::debug!(error = %inert(chain(&error)), "failed to look up the source"),
        }
    }

    async fn on_missing(&mut self) {
        let Maintenance { broker, settings, subscription, .. } = self.context;
        let Some(since) = self.missing_since else {
            self.report_loss().await;
            self.missing_since = Some(Instant::now());
            return;
        };
        if !settings.declares() || since.elapsed() < GRACE.min(settings.check_every) {
            return;
        }
        let consumer = &subscription.consumer;
        let source = inert(&subscription.source);
        let Err(error) = broker.declare(subscription).await else {
            self.has_declared = true;
            return tracing::warn!(%consumer, %source, "declared the missing source again");
        };
        let error = chain(&error);
        if self.declare_error.as_ref() != Some(&error) {
            tracing::warn!(%consumer, %source, error = %inert(&error), "failed to declare the missing source; retrying");
            self.declare_error = Some(error);
        }
    }

    fn on_present(&mut self) {
        self.declare_error = None;
        self.missing_since = None;
    }

    /// Compares with the database before it reports, because another instance may have done so and an operator acknowledged that.
    async fn compare(&mut self, id: String) -> Result<(), StoreError> {
        if self.id.as_ref() == Some(&id) {
            return Ok(());
        }
        let record = self.context.record().await?;
        let recorded_id = record.as_ref().and_then(|record| record.source_id.as_ref());
        if recorded_id.or(self.id.as_ref()).is_some_and(|known| *known != id) {
            self.report_loss().await;
        }
        // Read again, because reporting can outlast a deploy.
        if let Some(mut record) = self.context.record().await?
            && record.source_id.as_ref() != Some(&id)
        {
            record.source_id = Some(id.clone());
            self.context.control.replace_deployment(&record).await?;
        }
        self.id = Some(id);
        Ok(())
    }

    async fn report_loss(&self) {
        let Maintenance { broker, subscription, control, .. } = self.context;
        Recorder::new(Arc::clone(control), &**broker, subscription).record(&[Loss::of_source()]).await;
    }
}
