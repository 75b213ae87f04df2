//! Keeps a handler from taking the types that it [leaves to other deployments](crate::failures::other_routes).

use std::sync::Arc;

use crate::job::{Job, Verdict};
use crate::lane::Lane;

impl Lane {
    /// Makes the jobs of those types fail before their claim. Returns none on shutdown.
    pub(super) async fn leave_other_routes(&mut self, mut jobs: Vec<Job>) -> Vec<Job> {
        let routes = Arc::clone(&self.context.storage.other_routes);
        if jobs.iter().all(|job| routes.unnamed_type(&job.message).is_none()) {
            return jobs;
        }
        if !routes.is_current() && self.refresh_other_routes().await.is_none() {
            self.settle_jobs(jobs.into_iter().map(|job| (job, Verdict::Stopped)).collect()).await;
            return Vec::new();
        }
        for job in &mut jobs {
            let Some(event_type) = routes.unnamed_type(&job.message) else { continue };
            job.left = routes.wait_of(event_type);
            if job.left.is_some() {
                job.conversion_error = Some(format!(
                    "another deployment of this consumer has a route for the type {event_type:?}, and this one has none; deploy \
                     that route, or ignore the type by name with Router::ignore or a table with sql = [], and discard these messages"
                ));
            }
        }
        jobs
    }

    /// Returns `None` on shutdown.
    async fn refresh_other_routes(&mut self) -> Option<()> {
        let mut errors = 0_u32;
        loop {
            // The query takes a connection of its own.
            self.connection.release().await;
            let Err(error) = self.context.storage.other_routes.refresh().await else { return Some(()) };
            self.connection.recover(&error, errors).await.then_some(())?;
            errors = errors.saturating_add(1);
        }
    }
}
