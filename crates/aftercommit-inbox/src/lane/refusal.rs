//! A lane's steps for a [refused](crate::lease::Refused) message, which is retried only as part of a series.

use super::Lane;
use crate::failures::stored_rows;
use crate::job::{Failed, Job};

impl Lane {
    /// Reports the refusal to the circuit breaker, and returns whether its message becomes a dead letter.
    pub(super) async fn record_refusal(&mut self, job: &Job, failed: &mut Failed) -> bool {
        let (was_open, is_confirmed) =
            job.admission.map_or((false, false), |it| (it.is_during_outage, it.follows_success));
        let is_open = self.context.dispatch.update(|scheduler, now| {
            scheduler.record_failure(job, &failed.error, now);
            scheduler.is_breaker_open()
        });
        if is_confirmed && !is_open {
            return true;
        }
        failed.is_unconfirmed_refusal = true;
        // The response may be older than the repair that has closed the breaker.
        if was_open && !is_open {
            return false;
        }
        let is_in_series = stored_rows(&job.deliveries).any(|row| row.awaits_repair);
        let context = &*self.context;
        let Some(auto_replays) = context.auto_replays().filter(|_| is_in_series) else { return !is_open };
        // The rows decide, because this instance may have seen only a part of the series, or a breaker that other failures have opened.
        self.connection.release_for_call().await;
        let has_series = auto_replays.has_series(context.settings.breaker.threshold as usize).await;
        // After an error the failure is uncounted, and storing it reports the database.
        !has_series.unwrap_or(true)
    }

    /// Follows the commit of its row. Ensures that the next review reads it, and starts that at once if there may be a series.
    pub(super) fn announce_refusal(&self) {
        let Some(auto_replays) = self.context.auto_replays() else { return };
        auto_replays.record_refusal();
        if self.context.dispatch.lock().is_breaker_open() {
            auto_replays.stored.notify_one();
        }
    }
}
