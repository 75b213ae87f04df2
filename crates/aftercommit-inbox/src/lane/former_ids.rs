//! Finds the messages that the inbox has under a [former position id](position::former_ids), under the id of a
//! [former policy](crate::Consumer::former_ids), or under the second name of a renamed consumer.

use aftercommit_core::driver::identity::{Resolved, position};
use aftercommit_core::{ConsumerName, IdSource, MessageId};

use crate::job::{Job, Verdict};
use crate::lane::Lane;
use crate::lane::identify::resolve;
use crate::store::InboxRecord;
use crate::store::record::durable_records;

impl Lane {
    /// Settles those jobs as duplicates, and returns the others. Former ids are not claimed, because different messages may
    /// share one.
    pub(super) async fn skip_former_ids(&mut self, jobs: Vec<Job>) -> Vec<Job> {
        if self.context.settings.ids.source != IdSource::Position
            && self.context.settings.former_ids.is_none()
        {
            return jobs;
        }
        let former = jobs.iter().map(|job| self.former_ids(job)).collect();
        self.skip_recorded(jobs, self.context.consumer.clone(), former).await
    }

    /// The same for the jobs that the consumer has handled under its new name, before it was known to be renamed.
    pub(super) async fn skip_second_inbox(&mut self, jobs: Vec<Job>) -> Vec<Job> {
        let Some(name) = self.context.settings.second_inbox.clone() else { return jobs };
        let ids = jobs.iter().map(|job| vec![job.id.clone()]).collect();
        self.skip_recorded(jobs, name, ids).await
    }

    /// `former` has the ids of each job.
    async fn skip_recorded(
        &mut self,
        jobs: Vec<Job>,
        consumer: ConsumerName,
        former: Vec<Vec<MessageId>>,
    ) -> Vec<Job> {
        let mut ids: Vec<_> = former.iter().flatten().collect();
        if ids.is_empty() {
            return jobs;
        }
        // The next message would need the connection for the same lookup.
        self.is_single = false;
        ids.sort_unstable();
        ids.dedup();
        let arguments = (&consumer, &ids);
        let mut recorded = self
            .connection
            .call(&arguments, |session, _, (consumer, ids)| Box::pin(durable_records(session, consumer, ids)))
            .await;
        if recorded.as_ref().is_some_and(|records| !records.is_empty())
            && self.make_records_durable().await.is_none()
        {
            recorded = None;
        }
        let mut decided = Vec::new();
        let mut new = Vec::new();
        for (job, former) in jobs.into_iter().zip(&former) {
            // The record of another type is that of another message, as when the id has changed because they shared it.
            let is_own = |record: &InboxRecord| former.contains(&record.id) && job.has_type_of(record);
            match recorded.as_ref().map(|records| records.iter().any(is_own)) {
                Some(false) => new.push(job),
                Some(true) => decided.push((job, Verdict::Duplicate)),
                None => decided.push((job, Verdict::Stopped)),
            }
        }
        self.settle_jobs(decided).await;
        new
    }

    pub(super) fn former_ids(&self, job: &Job) -> Vec<MessageId> {
        let Some(message) = job.deliveries.first().map(|first| &*first.message) else { return Vec::new() };
        let is_position = self.context.settings.ids.source == IdSource::Position;
        let mut ids = if is_position { position::former_ids(message) } else { Vec::new() };
        if let Some(policy) = &self.context.settings.former_ids
            && self.context.settings.check_body(message).is_ok()
            && let Ok(Ok(Resolved::Own(id))) = resolve(policy, message)
            && id != job.id
        {
            ids.push(id);
        }
        ids
    }
}
