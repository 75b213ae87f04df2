//! A lane's steps during a [rebuild](crate::deployment::rebuild).

use crate::job::{Job, Verdict};
use crate::lane::Lane;

impl Lane {
    /// Marks the jobs that had been handled before the rebuild. Returns none on shutdown.
    pub(super) async fn mark_rebuilt(&mut self, mut jobs: Vec<Job>) -> Vec<Job> {
        let rebuild = self.context.rebuild.clone().filter(|it| !it.is_finished() && !jobs.is_empty());
        let Some(rebuild) = rebuild else { return jobs };
        self.is_single = false;
        // The lookup takes a connection of its own.
        self.connection.release().await;
        let former = Vec::from_iter(jobs.iter().map(|job| self.former_ids(job)));
        let ids = Vec::from_iter(jobs.iter().map(|job| &job.id).chain(former.iter().flatten()));
        let mut errors = 0_u32;
        let handled = loop {
            match rebuild.select(&ids).await {
                Ok(handled) => break handled,
                Err(error) if self.connection.recover(&error, errors).await => {
                    self.connection.release().await;
                    errors = errors.saturating_add(1);
                }
                Err(_) => {
                    self.settle_jobs(jobs.into_iter().map(|job| (job, Verdict::Stopped)).collect()).await;
                    return Vec::new();
                }
            }
        };
        for (job, former) in jobs.iter_mut().zip(&former) {
            let mut own = former.iter().chain([&job.id]);
            job.is_rebuilt = own.any(|id| handled.iter().any(|it| it == id.as_str()));
        }
        jobs
    }

    /// Processes the jobs in order. One call of a batch handler appends events for all its messages or for none, so rebuilt messages
    /// share no transaction with new ones.
    pub(super) async fn process_by_rebuild(&mut self, mut jobs: Vec<Job>) {
        while let Some(change) = jobs.iter().position(|job| job.is_rebuilt != jobs[0].is_rebuilt) {
            let rest = jobs.split_off(change);
            self.process_jobs(std::mem::replace(&mut jobs, rest)).await;
        }
        self.process_jobs(jobs).await;
    }
}
