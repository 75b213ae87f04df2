//! Divides a lane's jobs in lease mode into calls.

use std::collections::VecDeque;

use foldhash::{HashSet, HashSetExt as _};

use crate::job::Job;
use crate::lease::CalleeId;

/// The limit of the bodies in one call. With their attributes, and in base64, they stay near the 1 MiB that nginx accepts by default.
const MAX_BODY_BYTES: usize = 512 << 10;

/// The jobs that have not run yet, each with its [callee](crate::LeaseHandler::callee) if it has one.
pub(super) struct Pending(pub(super) VecDeque<(Option<CalleeId>, Job)>);

impl Pending {
    /// Takes the first job, and the later ones of its callee that overtake no job of their key. One without a callee is alone.
    pub(super) fn next_call(&mut self) -> Option<(Option<CalleeId>, Vec<Job>)> {
        let (callee, first) = self.0.pop_front()?;
        let mut bytes = body_size(&first);
        let mut jobs = vec![first];
        if callee.is_none() {
            return Some((None, jobs));
        }
        let mut skipped_keys = HashSet::new();
        for (own_callee, job) in std::mem::take(&mut self.0) {
            let is_in_order = job.key.as_ref().is_none_or(|key| !skipped_keys.contains(key));
            let has_room = bytes + body_size(&job) <= MAX_BODY_BYTES;
            if own_callee == callee && is_in_order && has_room {
                bytes += body_size(&job);
                jobs.push(job);
            } else {
                skipped_keys.extend(job.key.clone());
                self.0.push_back((own_callee, job));
            }
        }
        Some((callee, jobs))
    }
}

fn body_size(job: &Job) -> usize {
    job.message.body.as_ref().map_or(0, |body| body.len())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use aftercommit_core::{Message, MessageId};

    use super::*;
    use crate::testing::delivery;

    /// Each job is a callee, a key and a body's size. Returns the indexes in each call.
    fn calls(jobs: &[(Option<CalleeId>, &'static str, usize)]) -> Vec<String> {
        let jobs = jobs.iter().enumerate().map(|(index, &(callee, key, size))| {
            let id = MessageId::new(index.to_string()).unwrap();
            (callee, Job::new(id, Arc::new(Message::new(vec![0; size])), delivery("any", Some(key))))
        });
        let mut pending = Pending(jobs.collect());
        let calls = std::iter::from_fn(|| pending.next_call());
        calls.map(|(_, jobs)| jobs.iter().map(|job| job.id.as_str()).collect()).collect()
    }

    #[test]
    fn call_has_one_callee_and_keeps_the_order_of_each_key() {
        let [a, b] = [Some(CalleeId::unique()), Some(CalleeId::unique())];
        let jobs =
            [(a, "x", 1), (b, "x", 1), (a, "x", 1), (a, "y", 1), (None, "y", 1), (None, "z", 1), (b, "y", 1)];
        assert_eq!(calls(&jobs), ["03", "1", "2", "4", "5", "6"]);
    }

    #[test]
    fn large_bodies_end_a_call() {
        let a = Some(CalleeId::unique());
        let half = MAX_BODY_BYTES / 2;
        assert_eq!(
            calls(&[(a, "x", half), (a, "y", half * 3), (a, "y", 1), (a, "z", half)]),
            ["03", "1", "2"]
        );
    }
}
