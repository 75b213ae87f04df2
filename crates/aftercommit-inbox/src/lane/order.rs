//! The order of a key over failures, where the retry policy blocks keys.
//!
//! A key has one lane, and a lane has one batch. So it is enough that the lane begins nothing of a key after a message of it that
//! failed, and that the dispatch has what is left of the batch in line before it hands out the next one.

use std::sync::Arc;

use aftercommit_core::Delivery;
use tokio::time::Instant;

use crate::dispatch::blocked::{DeadLetterGuard, Until};
use crate::lane::Lane;
use crate::lane::job::Job;
use crate::store::InboxStore;

impl<S: InboxStore> Lane<S> {
    /// Whether later messages of its key have to wait for this one.
    pub(crate) fn keeps_order(&self, job: &Job) -> bool {
        self.retry.blocks_keys() && job.message.key.is_some()
    }

    /// Answers the jobs that may begin. Those whose key is blocked by now stand in line.
    pub(crate) fn hold_blocked(&mut self, jobs: Vec<Job>) -> Vec<Job> {
        if self.blocked.is_empty() {
            return jobs;
        }
        let (behind, free): (Vec<_>, Vec<_>) =
            jobs.into_iter().partition(|job| self.blocked.has(&job.message));
        for job in behind {
            // Its key is blocked, so all of its deliveries are kept.
            let _none = self.block_key(job, Until::Due(Instant::now()));
        }
        free
    }

    /// Blocks the key of a job that is to come again, with its deliveries first in line. Returns them if it has no key.
    pub(crate) fn block_key(&mut self, job: Job, until: Until) -> Vec<Delivery> {
        let Some(key) = job.message.key.as_deref() else { return job.deliveries };
        self.blocked.block(key, until, job.deliveries, &self.metrics);
        Vec::new()
    }

    /// Blocks the key of a message that goes to the dead letters, until the answer is dropped.
    pub(crate) fn block_until_dead_lettered(&mut self, job: &Job) -> Option<Arc<DeadLetterGuard>> {
        let key = job.message.key.as_deref().filter(|_| self.retry.blocks_keys())?;
        let (key_guard, until) = self.dispatch.dead_letter_guard(self.index);
        self.blocked.block(key, until, Vec::new(), &self.metrics);
        Some(key_guard)
    }
}
