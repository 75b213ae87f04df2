//! The order of a key over failures, where the retry policy blocks keys.
//!
//! A key has one lane, and a lane has one batch. So it is enough that the lane begins nothing of a key after a message of it that
//! failed, and that the dispatch has what is left of the batch in line before it hands out the next one.

use std::sync::Arc;

use aftercommit_core::Delivery;
use tokio::time::Instant;

use crate::dispatch::blocked::{Parking, Until};
use crate::job::Job;
use crate::lane::Lane;
use crate::store::InboxStore;

impl<S: InboxStore> Lane<S> {
    /// Whether later messages of its key have to wait for this one.
    pub(crate) fn keeps_order(&self, job: &Job) -> bool {
        self.blocked.is_some() && job.message.key.is_some()
    }

    /// Answers the jobs that may begin. Those whose key is blocked by now stand in line.
    pub(crate) fn in_order(&mut self, jobs: Vec<Job>) -> Vec<Job> {
        let Some(blocked) = self.blocked.as_ref().filter(|blocked| !blocked.is_empty()) else { return jobs };
        let (behind, free): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| blocked.has(&job.message));
        for job in behind {
            // Its key is blocked, so all of its deliveries are kept.
            let _none = self.keep_in_line(job, Until::Due(Instant::now()));
        }
        free
    }

    /// Blocks the key of a job that is to come again, with its deliveries first in line. Where keys do not block, or it has none,
    /// the deliveries are answered.
    pub(crate) fn keep_in_line(&mut self, job: Job, until: Until) -> Vec<Delivery> {
        match (&mut self.blocked, job.message.key.as_deref()) {
            (Some(blocked), Some(key)) => {
                blocked.block(key, until, job.deliveries, &self.metrics);
                Vec::new()
            }
            _ => job.deliveries,
        }
    }

    /// Blocks the key of a message that goes to the dead letters, until the answer is dropped.
    pub(crate) fn until_parked(&mut self, job: &Job) -> Option<Arc<Parking>> {
        let (blocked, key) = self.blocked.as_mut().zip(job.message.key.as_deref())?;
        let (parking, until) = self.dispatch.parking(self.index);
        blocked.block(key, until, Vec::new(), &self.metrics);
        Some(parking)
    }
}
