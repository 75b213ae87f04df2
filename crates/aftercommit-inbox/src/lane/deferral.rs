//! Waits that the retry policy does not specify: a delay that a failure names, and those of the circuit breaker.

use std::time::Duration;

use aftercommit_core::dead_letter::header;
use aftercommit_core::{Diagnostics, Redelivery};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::Instant;

use crate::dispatch::blocked::Until;
use crate::environment;
use crate::failures::{Transition, stored_rows};
use crate::lane::Lane;
use crate::lane::failure::uncounted;
use crate::lane::job::{Failed, Job};
use crate::metrics::outcome::Outcome;
use crate::settle::Action;
use crate::store::InboxStore;

impl<S: InboxStore> Lane<S> {
    pub(crate) fn named_delay(&self, failed: &Failed) -> Option<Duration> {
        let delay = failed.returned.as_ref()?.retry_delay()?;
        Some(delay.min(self.settings.max_retry_after).max(Duration::from_millis(1)))
    }

    /// Retries a message without spending an attempt.
    pub(super) async fn defer(&mut self, job: Job, failed: &Failed) {
        let named = self.named_delay(failed);
        let delay = named.unwrap_or(self.breaker.probe_delay);
        let would_be_held = self.storage_of(&job).is_none() && self.has_tiers && !self.retry.is_tier(delay);
        if would_be_held && named.is_none() && !self.keeps_order(&job) {
            // In the client, bad messages would fill the prefetch and never run out of attempts.
            let diagnostics = self.diagnostics(&job, failed, uncounted(0));
            return self.move_to_tier(job, &diagnostics, Duration::ZERO);
        }
        self.defer_for(job, failed, delay).await;
    }

    async fn defer_for(&mut self, job: Job, failed: &Failed, delay: Duration) {
        if let Some(storage) = self.storage_of(&job) {
            let transition = Transition { delay: Some(delay), attempt: None, gap: None, error: None };
            return self.store_job(&storage, job, &transition, |_| {}).await;
        }
        let diagnostics = self.diagnostics(&job, failed, uncounted(0));
        self.wait_at_broker(job, diagnostics, delay);
    }

    /// Defers the copies that have returned from a retry tier before the end of their delay.
    pub(super) async fn defer_until_due(&mut self, mut jobs: Vec<Job>) -> Vec<Job> {
        for job in Vec::from_iter(jobs.extract_if(.., |job| self.remaining_delay(job).is_some())) {
            let delay = self.remaining_delay(&job).unwrap_or_default();
            let error = job.message.headers.get(header::ERROR).and_then(|error| error.as_str());
            let failed = Failed::transient(error.unwrap_or_default());
            self.defer_for(job, &failed, delay).await;
        }
        jobs
    }

    fn remaining_delay(&self, job: &Job) -> Option<Duration> {
        let text = |name| job.message.headers.get(name)?.as_str();
        let due = OffsetDateTime::parse(text(header::NOT_BEFORE)?, &Rfc3339).ok()?;
        let is_own_copy = text(header::CONSUMER) == Some(self.consumer.as_str())
            && !self.keeps_order(job)
            && stored_rows(&job.deliveries).next().is_none();
        // A later time is forged, or from a wrong clock.
        let remaining = Duration::try_from(due - environment::now_utc()).ok().filter(|it| !it.is_zero())?;
        (is_own_copy && remaining <= self.settings.max_retry_after * 2).then_some(remaining)
    }

    /// Waits for any delay, although the tiers have fixed ones: in the longest tiers that fit, and for the rest in the client.
    pub(super) fn wait_at_broker(&mut self, job: Job, mut diagnostics: Box<Diagnostics>, delay: Duration) {
        let tier = self.retry.tiers().into_iter().rfind(|tier| self.has_tiers && *tier <= delay);
        // The source returns it too early, so it needs a copy that records when it is due.
        let needs_copy =
            delay > self.max_delay && !self.keeps_order(&job) && self.remaining_delay(&job).is_none();
        if let Some(tier) = tier.or(needs_copy.then_some(Duration::ZERO)) {
            diagnostics.not_before = (tier < delay).then(|| environment::now_utc() + delay);
            return self.move_to_tier(job, &diagnostics, tier);
        }
        self.metrics.outcome(Outcome::Retried);
        let released = if self.keeps_order(&job) {
            self.block_key(job, Until::Due(Instant::now() + delay))
        } else {
            job.deliveries
        };
        let when = Redelivery::After(delay.min(self.max_delay));
        self.settler.submit(released.into_iter().map(|delivery| (delivery, Action::Release(when))).collect());
    }

    /// Every delivery is moved. The inbox deduplicates the copies when they return.
    pub(super) fn move_to_tier(&self, job: Job, diagnostics: &Diagnostics, delay: Duration) {
        let action =
            |delivery| (delivery, Action::MoveToTier { diagnostics: Box::new(diagnostics.clone()), delay });
        self.settler.submit(job.deliveries.into_iter().map(action).collect());
    }
}
