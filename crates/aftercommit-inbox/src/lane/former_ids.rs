//! Finds the messages that the inbox has under a [former position id](position::former_ids).

use aftercommit_core::IdSource;
use aftercommit_core::identity::position;

use crate::lane::Lane;
use crate::lane::job::{Job, Verdict};
use crate::store::{InboxStore, Session as _};

impl<S: InboxStore> Lane<S> {
    /// Settles those jobs as duplicates, and returns the others. Former ids are not claimed, because different messages may
    /// share one.
    pub(super) async fn skip_former_ids(&mut self, jobs: Vec<Job>) -> Vec<Job> {
        if self.settings.ids.source != IdSource::Position {
            return jobs;
        }
        let of_job = |job: &Job| {
            job.deliveries.first().map(|first| position::former_ids(&first.message)).unwrap_or_default()
        };
        let former: Vec<_> = jobs.iter().map(of_job).collect();
        let mut ids: Vec<_> = former.iter().flatten().collect();
        if ids.is_empty() {
            return jobs;
        }
        ids.sort_unstable();
        ids.dedup();
        let recorded =
            self.call_with_retry(&ids, |session, consumer, ids| session.has_records(consumer, ids)).await;
        self.return_session(true);
        let (mut decided, mut new) = (Vec::new(), Vec::new());
        for (job, former) in jobs.into_iter().zip(&former) {
            let mut indexes = former.iter().filter_map(|id| ids.binary_search(&id).ok());
            match recorded.as_ref().map(|recorded| indexes.any(|index| recorded.get(index) == Some(&true))) {
                Some(false) => new.push(job),
                Some(true) => decided.push((job, Verdict::Duplicate)),
                None => decided.push((job, Verdict::Stopped)),
            }
        }
        self.settle_jobs(decided).await;
        new
    }
}
