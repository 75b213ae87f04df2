//! Plans a batch's transactions: after each one, decides which jobs are finished, run again or split up.

use std::collections::VecDeque;
use std::time::Duration;

use aftercommit_core::driver::chain;
use foldhash::{HashSet, HashSetExt as _};

use crate::job::{Failed, Job, Verdict};
use crate::store::StoreError;

/// How often a single message is rerun after a conflict on its claim before it is released, so that no lane is stuck in
/// one conflict.
const MAX_RERUNS: u32 = 16;

/// The same limit for conflicts after the handler ran. The handler may be the cause, so the message then fails. The
/// limit is far above the longest run of conflicts under heavy contention.
const MAX_HANDLED_RERUNS: u32 = 48;

/// How many brief outages may follow a handler call before a batch is split into single messages, or a single message
/// fails. Some statements kill the connection every time.
const MAX_OUTAGES: u32 = 3;

/// Jobs that go through one transaction together.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) jobs: Vec<Job>,
    pub(crate) reruns: u32,
    outages: u32,
    /// Outages that a handler reported explicitly. They split a batch, but never count towards a message's failure.
    reported_outages: u32,
    /// A COMMIT of these jobs had an unknown outcome, so a duplicate found now counts as applied by this consumer.
    pub(crate) unknown: bool,
}

impl Group {
    const fn new(jobs: Vec<Job>) -> Self {
        Self { jobs, reruns: 0, outages: 0, reported_outages: 0, unknown: false }
    }

    /// Creates a subgroup. The counts that lead to a failure start again, because its jobs may not have caused them.
    const fn part(&self, jobs: Vec<Job>) -> Self {
        Self { jobs, reruns: 0, outages: 0, ..*self }
    }
}

/// The groups still to run, and the verdicts not yet taken.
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

    /// Returns the next group, of at most `limit` jobs with distinct ids. Lost jobs are not run: the broker redelivers them, perhaps to
    /// an instance that would wait for this claim.
    pub(crate) fn next(&mut self, limit: usize) -> Option<Group> {
        while let Some(mut group) = self.todo.pop_front() {
            self.postpone(&mut group, limit);
            if let Some(index) = first_repeated_id(&group.jobs) {
                self.postpone(&mut group, index);
            }
            let lost = group.jobs.extract_if(.., |job| job.is_lost() && !job.has_effect);
            self.done.extend(lost.map(|job| (job, Verdict::Stopped)));
            if !group.jobs.is_empty() {
                return Some(group);
            }
        }
        None
    }

    /// Takes the verdicts reached since the last call.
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

    /// Releases this group and all later ones, on shutdown.
    pub(crate) fn stop(&mut self, group: Group) {
        let groups = std::iter::once(group).chain(std::mem::take(&mut self.todo));
        let jobs: Vec<Job> = groups.flat_map(|group| group.jobs).collect();
        self.done.extend(jobs.into_iter().map(|job| (job, Verdict::Stopped)));
    }

    /// Another transaction holds a claim. The message leaves the lane for the delay from `recheck`, if that returns one.
    pub(crate) fn after_held_claim(&mut self, mut group: Group, recheck: impl FnOnce() -> Option<Duration>) {
        group.reruns = group.reruns.saturating_add(1);
        if group.jobs.len() > 1 {
            return self.split_into_singles(group);
        }
        // After an unanswered COMMIT the holder is this lane's own transaction, whose outcome it has to report.
        match (!group.unknown).then(recheck).flatten() {
            Some(delay) => self.close(group, vec![Verdict::InFlight(delay)]),
            None => self.rerun(group),
        }
    }

    /// The transaction conflicted: a batch is split. One message runs again; in the end it is released, or fails if its
    /// handler had run.
    pub(crate) fn after_conflict(&mut self, mut group: Group, handled: bool, error: &StoreError) {
        group.reruns += 1;
        if group.jobs.len() > 1 {
            self.halve(group);
        } else if handled && group.reruns > MAX_HANDLED_RERUNS {
            self.close(group, vec![Verdict::Failed(Failed::transient(chain(error)))]);
        } else if !handled && group.reruns > MAX_RERUNS {
            tracing::warn!(
                messages = group.jobs.len(),
                "the transaction keeps conflicting; releasing the message without spending an attempt"
            );
            self.done.extend(group.jobs.into_iter().map(|job| (job, Verdict::Busy)));
        } else {
            self.rerun(group);
        }
    }

    /// The database was unavailable after a handler ran, and is available again. The handler may be the cause (a
    /// foreign table, an oversized temporary file, a statement that kills its server process), so it must not block
    /// other messages for ever. A single message whose handler reports the outage explicitly is rerun without limit.
    ///
    /// A database that accepts connections but commits nothing costs no attempt, because recording one needs a commit.
    pub(crate) fn after_outage(&mut self, mut group: Group, explicit: bool, error: &StoreError) {
        let count = if explicit { &mut group.reported_outages } else { &mut group.outages };
        *count += 1;
        if *count <= MAX_OUTAGES {
            self.rerun(group);
        } else if group.jobs.len() > 1 {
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

    /// Has each selected job run alone. The jobs between them stay together.
    pub(crate) fn separate(&mut self, jobs: Vec<Job>, is_selected: impl Fn(&Job) -> bool) {
        let mut group = Group::new(jobs);
        while let Some(index) = group.jobs.iter().rposition(&is_selected) {
            self.postpone(&mut group, index + 1);
            self.postpone(&mut group, index);
        }
        self.postpone(&mut group, 0);
    }

    pub(crate) fn halve(&mut self, mut group: Group) {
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

/// Jobs share an id if their event types differ. A transaction can claim it only once.
fn first_repeated_id(jobs: &[Job]) -> Option<usize> {
    if jobs.len() < 2 {
        return None;
    }
    let mut ids = HashSet::with_capacity(jobs.len());
    jobs.iter().position(|job| !ids.insert(&job.id))
}

#[cfg(test)]
mod tests;
