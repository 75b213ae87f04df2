//! Keeps a message from being sent to its [callee](crate::LeaseHandler::callee) while an earlier call with it is known to be running.
//!
//! A first delivery has no lease, so only its open claim shows that it is running.

use aftercommit_core::StoreError;

use super::Lane;
use super::leased::MAX_RECHECK;
use super::transaction::claim;
use super::verified::sorted_ids;
use crate::job::{Job, Verdict};
use crate::lease::{LeaseState, Leasing};
use crate::store::{ClaimHeld, PartlyApplied, is_caused_by};

impl Lane {
    /// Processes the jobs of one call. A redelivery waits before its [start](super::crash_loop) is counted, because ending that start
    /// would also forget its crashes.
    pub(super) async fn process_call(&mut self, jobs: Vec<Job>) {
        let mut calls = vec![jobs];
        while let Some(jobs) = calls.pop() {
            let jobs = self.unblocked(jobs);
            let has_redelivery = jobs.iter().any(|job| self.is_suspect(job));
            let is_in_call = if has_redelivery { self.is_in_call(&jobs).await } else { Some(false) };
            match is_in_call {
                None => self.settle_each(jobs, || Verdict::Stopped).await,
                Some(false) => self.process_jobs(jobs).await,
                Some(true) if jobs.len() == 1 => {
                    self.settle_each(jobs, || Verdict::InFlight(MAX_RECHECK)).await
                }
                Some(true) => calls.extend(jobs.into_iter().rev().map(|job| vec![job])),
            }
        }
    }

    /// Takes the lease of a message that has been sent before.
    pub(super) async fn lease_repeated_call(&mut self, leasing: &Leasing, job: &Job) -> Result<(), Verdict> {
        if self.has_open_claim(std::slice::from_ref(job)).await.ok_or(Verdict::Stopped)? {
            return Err(Verdict::InFlight(MAX_RECHECK));
        }
        self.take_lease(leasing, job).await
    }

    /// Whether that is so for any of the jobs. Returns `None` on shutdown.
    async fn is_in_call(&mut self, jobs: &[Job]) -> Option<bool> {
        let lookup = self.look_up(jobs).await?;
        let is_recorded = |job: &Job| lookup.records.contains_key(&job.id);
        if jobs.iter().all(is_recorded) {
            return Some(false);
        }
        let has_live_lease =
            jobs.iter().any(|job| !is_recorded(job) && lookup.leases.get(&job.id) == Some(&LeaseState::Live));
        Some(has_live_lease || self.has_open_claim(jobs).await?)
    }

    /// The lane's own claim is rolled back at once, because a callee would wait for it. Returns `None` on shutdown.
    async fn has_open_claim(&mut self, jobs: &[Job]) -> Option<bool> {
        let is_final =
            |error: &StoreError| is_caused_by::<ClaimHeld>(error) || is_caused_by::<PartlyApplied>(error);
        let mut ids = sorted_ids(jobs);
        // Two event types may have the same id.
        ids.dedup();
        let claimed = self.connection.call_unless(is_final, &ids, |session, consumer, ids| {
            Box::pin(async move {
                claim(session, consumer, ids).await?;
                session.rollback().await
            })
        });
        Some(claimed.await?.is_err_and(|error| is_caused_by::<ClaimHeld>(&error)))
    }
}
