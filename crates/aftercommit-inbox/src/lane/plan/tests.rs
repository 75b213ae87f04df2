use std::sync::Arc;

use aftercommit_core::{Message, MessageId};

use super::*;
use crate::store::Fault;
use crate::testing::Connection;

fn jobs(count: usize, is_live: bool) -> Vec<Job> {
    let connection = Connection::default();
    if !is_live {
        connection.end();
    }
    (0..count)
        .map(|n| {
            let delivery = connection.deliver(Message::new(""));
            let message = Arc::clone(&delivery.message);
            let id = MessageId::new(format!("evt-{n}")).unwrap();
            Job {
                id,
                generated_key: None,
                message,
                deliveries: vec![delivery],
                has_effect: false,
                id_error: None,
                key: None,
                conversion_error: None,
                left: None,
                admission: None,
                is_ignored: false,
                is_rebuilt: false,
            }
        })
        .collect()
}

fn conflict() -> StoreError {
    StoreError::new(Fault::Conflict, "a serialization failure")
}

fn outage() -> StoreError {
    StoreError::new(Fault::Unavailable, "the foreign server is unavailable")
}

/// Runs `step` on each group until none is left, and returns the number of calls.
fn until_done(plan: &mut BatchPlan, mut step: impl FnMut(&mut BatchPlan, Group)) -> usize {
    let mut calls = 0;
    while let Some(group) = plan.next(usize::MAX) {
        calls += 1;
        assert!(calls < 1000, "the plan does not terminate");
        step(plan, group);
    }
    calls
}

#[test]
fn repeated_conflicts_end_with_every_job_busy() {
    let mut plan = BatchPlan::new(jobs(8, true));
    until_done(&mut plan, |plan, group| plan.after_conflict(group, false, &conflict()));
    let done = plan.take_done();
    assert_eq!(done.len(), 8);
    assert!(done.iter().all(|(_, verdict)| matches!(verdict, Verdict::Busy)));
}

#[test]
fn persistent_conflict_after_a_handler_call_is_a_failure() {
    let mut plan = BatchPlan::new(jobs(1, true));
    let calls = until_done(&mut plan, |plan, group| plan.after_conflict(group, true, &conflict()));
    assert_eq!(calls, 49);
    assert!(matches!(&plan.take_done()[..], [(_, Verdict::Failed(_))]));
}

#[test]
fn statement_that_always_causes_an_outage_blocks_no_other_message() {
    let mut plan = BatchPlan::new(jobs(5, true));
    until_done(&mut plan, |plan, group| {
        if group.jobs.iter().any(|job| job.id.as_str() == "evt-3") {
            plan.after_outage(group, false, &outage());
        } else {
            let applied = group.jobs.iter().map(|_| Verdict::Applied).collect();
            plan.close(group, applied);
        }
    });
    for (job, verdict) in plan.take_done() {
        let failed = matches!(verdict, Verdict::Failed(_));
        assert_eq!(failed, job.id.as_str() == "evt-3", "{verdict:?}");
    }
}

#[test]
fn lost_connections_of_a_batch_do_not_count_against_its_later_messages() {
    let mut plan = BatchPlan::new(jobs(2, true));
    for _ in 0..3 {
        let group = plan.next(usize::MAX).unwrap();
        plan.after_outage(group, false, &outage());
    }
    let group = plan.next(usize::MAX).unwrap();
    plan.close(group, vec![Verdict::Applied]);
    assert_eq!(until_done(&mut plan, |plan, group| plan.after_outage(group, false, &outage())), 4);
}

#[test]
fn explicit_outage_spends_no_attempt() {
    let mut plan = BatchPlan::new(jobs(1, true));
    for _ in 0..100 {
        let group = plan.next(usize::MAX).unwrap();
        plan.after_outage(group, true, &outage());
    }
    assert!(plan.take_done().is_empty());
}

#[test]
fn explicit_outages_leave_three_reruns_for_lost_connections() {
    for (size, reported) in [(1, 10), (2, 3), (2, 10)] {
        let mut plan = BatchPlan::new(jobs(size, true));
        for _ in 0..reported {
            let group = plan.next(usize::MAX).unwrap();
            plan.after_outage(group, true, &outage());
        }
        for failed in [0, 0, 0, 1] {
            let group = plan.next(1).unwrap();
            plan.after_outage(group, false, &outage());
            assert_eq!(plan.take_done().len(), failed, "{size} jobs, {reported} reported outages");
        }
    }
}

#[test]
fn message_that_fails_in_a_batch_runs_again_alone() {
    let mut plan = BatchPlan::new(jobs(120, true));
    let group = plan.next(usize::MAX).unwrap();
    plan.after_failure(group, Some(7), Failed::transient("no"));
    let mut sizes = Vec::new();
    until_done(&mut plan, |plan, group| {
        sizes.push(group.jobs.len());
        let applied = group.jobs.iter().map(|_| Verdict::Applied).collect();
        plan.close(group, applied);
    });
    assert_eq!(sizes, [7, 1, 112]);
}

#[test]
fn jobs_beyond_the_limit_or_without_a_verdict_run_next_in_order() {
    let mut plan = BatchPlan::new(jobs(5, true));
    let mut sizes = Vec::new();
    while let Some(group) = plan.next(3) {
        sizes.push(group.jobs.len());
        plan.close(group, vec![Verdict::Applied]);
    }
    assert_eq!(sizes, [3, 2, 1, 2, 1]);
    let ids: Vec<_> = plan.take_done().iter().map(|(job, _)| job.id.to_string()).collect();
    assert_eq!(ids, ["evt-0", "evt-1", "evt-2", "evt-3", "evt-4"]);
}

#[test]
fn failing_batch_is_bisected_down_to_the_bad_message() {
    let mut plan = BatchPlan::new(jobs(50, true));
    until_done(&mut plan, |plan, group| {
        if group.jobs.iter().any(|job| job.id.as_str() == "evt-17") {
            plan.after_failure(group, None, Failed::transient("no"));
        } else {
            let applied = group.jobs.iter().map(|_| Verdict::Applied).collect();
            plan.close(group, applied);
        }
    });
    let done = plan.take_done();
    let failed: Vec<_> = done.iter().filter(|(_, verdict)| matches!(verdict, Verdict::Failed(_))).collect();
    assert_eq!((done.len(), failed.len()), (50, 1));
    assert_eq!(failed[0].0.id.as_str(), "evt-17");
}

#[test]
fn lost_jobs_are_not_run() {
    let mut plan = BatchPlan::new(jobs(3, false));
    assert!(plan.next(usize::MAX).is_none());
    let done = plan.take_done();
    assert!(done.len() == 3 && done.iter().all(|(_, verdict)| matches!(verdict, Verdict::Stopped)));
}

#[test]
fn lost_job_whose_effect_has_happened_is_still_committed() {
    let mut jobs = jobs(2, false);
    jobs[1].has_effect = true;
    let group = BatchPlan::new(jobs).next(usize::MAX).unwrap();
    assert_eq!(Vec::from_iter(group.jobs.iter().map(|job| job.id.as_str())), ["evt-1"]);
}

#[test]
fn duplicate_after_an_unknown_commit_counts_as_applied() {
    let mut plan = BatchPlan::new(jobs(2, true));
    let mut group = plan.next(usize::MAX).unwrap();
    group.unknown = true;
    plan.close(group, vec![Verdict::Duplicate, Verdict::Applied]);
    assert!(plan.take_done().iter().all(|(_, verdict)| matches!(verdict, Verdict::Applied)));
}
