//! From a batch to a verdict for each job: which transaction follows the one that just ended.

use std::collections::VecDeque;

use aftercommit_core::chain;

use crate::lane::job::{Failed, Job, Verdict};
use crate::store::StoreError;

/// How often one message alone is run again after a conflict over its claim before it is given back, so that a lane
/// is never caught in one conflict for good.
const MAX_RERUNS: u32 = 16;

/// The same after a conflict that came when its handler had run. That may be the handler's own doing, so in the end it
/// counts as the message's failure; far more often than the worst contention conflicts in a row.
const MAX_HANDLED_RERUNS: u32 = 48;

/// How often the database may be away once a handler has run, and be back at once, before the messages are taken one by
/// one; alone, before it counts as the message's failure: there are statements that end the connection each time.
const MAX_OUTAGES: u32 = 3;

/// Jobs that go through one transaction together.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) jobs: Vec<Job>,
    pub(crate) reruns: u32,
    outages: u32,
    /// A COMMIT of these jobs was not answered: what is a duplicate now was committed by us.
    unknown: bool,
}

impl Group {
    const fn new(jobs: Vec<Job>) -> Self {
        Self { jobs, reruns: 0, outages: 0, unknown: false }
    }

    /// Jobs of this group in a smaller one.
    const fn part(&self, jobs: Vec<Job>) -> Self {
        Self { jobs, reruns: 0, outages: self.outages, unknown: self.unknown }
    }

    pub(crate) fn after_unknown_commit(&mut self) {
        self.unknown = true;
    }
}

/// What is still to do and what was decided since somebody last asked.
#[derive(Debug, Default)]
pub(crate) struct BatchPlan {
    todo: VecDeque<Group>,
    done: Vec<(Job, Verdict)>,
}

impl BatchPlan {
    pub(crate) fn new(jobs: Vec<Job>) -> Self {
        let todo = if jobs.is_empty() { VecDeque::new() } else { [Group::new(jobs)].into() };
        Self { todo, done: Vec::new() }
    }

    /// The next group, of at most `limit` jobs. Jobs whose deliveries are no longer ours are not run: the broker hands them
    /// out anew, perhaps to somebody who waits for our claim.
    pub(crate) fn next(&mut self, limit: usize) -> Option<Group> {
        while let Some(mut group) = self.todo.pop_front() {
            self.postpone(&mut group, limit);
            let lost = group.jobs.extract_if(.., |job| job.is_lost() && !job.has_effect);
            self.done.extend(lost.map(|job| (job, Verdict::Stopped)));
            if !group.jobs.is_empty() {
                return Some(group);
            }
        }
        None
    }

    /// What was decided since the last call.
    pub(crate) fn take_done(&mut self) -> Vec<(Job, Verdict)> {
        std::mem::take(&mut self.done)
    }

    pub(crate) fn rerun(&mut self, group: Group) {
        self.todo.push_front(group);
    }

    /// Moves the jobs from index `from` on into a group of their own, at the front of the queue.
    fn postpone(&mut self, group: &mut Group, from: usize) {
        if from < group.jobs.len() {
            let rest = group.jobs.split_off(from);
            self.todo.push_front(group.part(rest));
        }
    }

    /// Records the verdicts of the group's first jobs. The other jobs run next.
    pub(crate) fn close(&mut self, mut group: Group, verdicts: Vec<Verdict>) {
        self.postpone(&mut group, verdicts.len());
        for (job, verdict) in group.jobs.into_iter().zip(verdicts) {
            let verdict = match verdict {
                Verdict::Duplicate if group.unknown => Verdict::Applied,
                other => other,
            };
            self.done.push((job, verdict));
        }
    }

    /// Gives back the group and, if the consumer stops, everything after it.
    pub(crate) fn stop(&mut self, group: Group) {
        let groups = std::iter::once(group).chain(std::mem::take(&mut self.todo));
        let jobs: Vec<Job> = groups.flat_map(|group| group.jobs).collect();
        self.done.extend(jobs.into_iter().map(|job| (job, Verdict::Stopped)));
    }

    /// The transaction conflicted: a batch is split. One message runs again; in the end it is released, or fails if its
    /// handler had run.
    pub(crate) fn after_conflict(&mut self, mut group: Group, handled: bool, error: &StoreError) {
        group.reruns += 1;
        if group.jobs.len() > 1 {
            self.halve(group);
        } else if handled && group.reruns > MAX_HANDLED_RERUNS {
            let verdicts =
                group.jobs.iter().map(|_| Verdict::Failed(Failed::transient(chain(error)))).collect();
            self.close(group, verdicts);
        } else if !handled && group.reruns > MAX_RERUNS {
            tracing::warn!(
                messages = group.jobs.len(),
                "conflicts do not end; given back without an attempt"
            );
            self.done.extend(group.jobs.into_iter().map(|job| (job, Verdict::Busy)));
        } else {
            self.rerun(group);
        }
    }

    /// The database was away once a handler had run, and now it is not. It may be so for what that handler does alone (a
    /// foreign table, a temporary file too large, a statement that kills its server process), so it must not hold up
    /// others for good. What the handler itself states is believed for a message alone as long as it says so.
    ///
    /// A database that takes connections and commits nothing spends no attempt by this: the attempt is counted in a
    /// commit of its own, and waits for that.
    pub(crate) fn after_outage(&mut self, mut group: Group, explicit: bool, error: &StoreError) {
        group.outages += 1;
        if group.outages <= MAX_OUTAGES {
            self.rerun(group);
        } else if group.jobs.len() > 1 {
            group.outages = 0;
            self.split_into_singles(group);
        } else if explicit {
            self.rerun(group);
        } else {
            let failed = Failed::transient(chain(error));
            self.close(group, vec![Verdict::Failed(failed)]);
        }
    }

    /// The transaction failed and nothing was committed; `job` is the one whose handler failed, if that is known.
    ///
    /// Only a message that was alone is charged. In a batch, an earlier handler may have caused the failure.
    pub(crate) fn after_failure(&mut self, mut group: Group, job: Option<usize>, failed: Failed) {
        if group.jobs.len() == 1 {
            self.close(group, vec![Verdict::Failed(failed)]);
        } else if let Some(index) = job {
            for from in [index + 1, index, 0] {
                self.postpone(&mut group, from);
            }
        } else {
            self.halve(group);
        }
    }

    fn halve(&mut self, mut group: Group) {
        for from in [group.jobs.len().div_ceil(2), 0] {
            self.postpone(&mut group, from);
        }
    }

    fn split_into_singles(&mut self, mut group: Group) {
        for from in (0..group.jobs.len()).rev() {
            self.postpone(&mut group, from);
        }
    }
}

#[cfg(test)]
mod tests;
