//! Mutation tests of the inbox suite: when the broker or the store violates a guarantee, the tests for it must fail.

mod lying;
mod relay;
#[path = "../../../crates/aftercommit-memory/tests/stage/mod.rs"]
#[expect(dead_code, reason = "its runtime has virtual time, which databases do not support")]
mod stage;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::inbox;
use aftercommit_conformance::trial::{self, Outcome, Trial};
use aftercommit_integration_tests::until::PATIENCE;
use aftercommit_memory::Broken;

use lying::{BrokenBooks, Defect};

/// Uses a shorter timeout if the broker is broken, or the store (`other`), since tests then wait until it expires.
fn fixture(broken: Option<Broken>, other: bool) -> stage::Fixture {
    let patience = if broken.is_some() || other { Duration::from_secs(30) } else { PATIENCE };
    stage::Fixture { broken, patience, ..stage::Fixture::default() }
}

fn failing(broken: Option<Broken>, defect: Option<Defect>, names: &[&str]) -> Vec<String> {
    let broker: Arc<dyn BrokerFixture> = Arc::new(fixture(broken, defect.is_some()));
    failing_of(&inbox::trials(&broker, &Arc::new(BrokenBooks { defect })), names)
}

/// Runs the named tests, prints each failure and returns the names of those that failed.
fn failing_of(all: &[Trial], names: &[&str]) -> Vec<String> {
    let chosen: Vec<&Trial> = names
        .iter()
        .map(|name| {
            all.iter().find(|trial| trial.name() == *name).unwrap_or_else(|| panic!("no trial {name}"))
        })
        .collect();
    let failed =
        chosen.into_iter().filter_map(|trial| match trial::runtime().unwrap().block_on(trial.run()) {
            Outcome::Passed => None,
            Outcome::Failed(reason) => {
                println!("{}: {reason}", trial.name());
                Some(trial.name().to_owned())
            }
            Outcome::Absent(absent) => panic!("{} lacks {}", trial.name(), absent.what),
        });
    failed.collect()
}

fn all_fail(broken: Option<Broken>, defect: Option<Defect>, names: &[&str]) {
    assert_eq!(failing(broken, defect, names), names, "must fail with {broken:?} {defect:?}");
    assert!(failing(None, None, names).is_empty(), "failed without an injected defect");
}

#[test]
fn a_claim_that_is_always_ours() {
    let names = [
        "once::delivered_three_times_applied_once",
        "once::h11_the_same_id_at_the_end_of_a_batch_and_the_start_of_the_next",
        "once::h11_the_same_id_in_batches_of_two_instances",
        "parallel::h04_two_instances_share_one_identity",
    ];
    all_fail(None, Some(Defect::ClaimIsAlwaysOurs), &names);
}

#[test]
fn a_claim_that_is_never_ours() {
    all_fail(None, Some(Defect::ClaimIsNeverOurs), &["once::applied_once_and_confirmed"]);
}

#[test]
fn a_proof_that_always_holds() {
    let names = [
        "failure::a_swallowed_sql_error_is_never_confirmed_as_applied",
        "failure::a_raw_rollback_is_never_confirmed_as_applied",
    ];
    all_fail(None, Some(Defect::ProofAlwaysHolds), &names);
}

#[test]
fn a_commit_that_did_not_happen() {
    all_fail(None, Some(Defect::CommitDidNotHappen), &["once::applied_once_and_confirmed"]);
}

#[test]
fn a_commit_that_is_said_to_have_failed() {
    // A successful commit reported as refused counts an attempt for an applied message.
    all_fail(None, Some(Defect::CommitReportsRefused), &["once::applied_once_and_confirmed"]);
}

#[test]
fn a_claim_that_is_kept_though_its_handler_did_not_run() {
    all_fail(None, Some(Defect::UnclaimIsNoOp), &["batch::a_slow_batch_commits_in_parts"]);
}

#[test]
fn failures_that_are_not_forgotten() {
    all_fail(None, Some(Defect::ForgetIsNoOp), &["failure::attempts_used_up_are_parked_with_diagnostics"]);
}

#[test]
fn a_broker_that_settles_neighbours() {
    let names = ["parallel::h23_settling_out_of_order_returns_only_the_open_one"];
    all_fail(Some(Broken::AckTakesAllBefore), None, &names);
}

#[test]
fn a_broker_that_confirms_what_nobody_gets() {
    let names = ["outage::a_missing_dead_letter_destination_keeps_the_original"];
    all_fail(Some(Broken::UnroutableSaysOk), None, &names);
}

#[test]
fn a_broker_that_does_not_wait() {
    all_fail(Some(Broken::AfterComesAtOnce), None, &["once::a_failure_comes_again_and_is_applied_once"]);
}

#[test]
fn starts_that_are_never_forgotten() {
    all_fail(None, Some(Defect::StartsAreNeverForgotten), &["crash::an_orderly_end_forgets_the_starts"]);
}

#[test]
fn starts_that_are_not_counted() {
    let names = ["crash::a_message_with_too_many_starts_is_parked_and_its_neighbours_are_applied"];
    all_fail(None, Some(Defect::StartsAreNotCounted), &names);
}

#[test]
fn a_broker_that_calls_what_is_new_handed_out_before() {
    all_fail(Some(Broken::FirstSaysAgain), None, &["crash::the_clean_path_counts_no_start"]);
}

#[test]
fn a_tier_that_does_not_wait() {
    let names = ["retry::it_comes_again_in_time_and_as_it_was_until_it_is_parked"];
    all_fail(Some(Broken::TierComesAtOnce), None, &names);
}

#[test]
fn a_way_back_that_leads_to_everybody() {
    all_fail(Some(Broken::AgainToEverybody), None, &["retry::it_comes_again_to_its_own_consumer_alone"]);
}

#[test]
fn a_broker_that_keeps_what_was_moved_to_a_tier() {
    let names = ["retry::what_waits_at_the_broker_takes_no_place_of_the_prefetch"];
    all_fail(Some(Broken::AckForgets), None, &names);
}

#[test]
fn a_broker_that_loses_what_waits_for_its_next_attempt() {
    let names = [
        "retry::a_class_with_delays_is_tried_again_and_others_are_not",
        "keys::a_blocked_key_is_given_back_at_a_shutdown",
    ];
    all_fail(Some(Broken::GiveBackLoses), None, &names);
}

#[test]
fn letters_that_vanish() {
    let names = ["retry::whoever_wants_to_know_is_told_once_of_each_letter"];
    all_fail(Some(Broken::DeadLettersVanish), None, &names);
}

#[test]
fn a_broker_that_loses_keys() {
    let names = [
        "keys::their_order_holds_over_failures",
        "keys::their_order_holds_where_batches_are_halved",
        "keys::a_blocked_key_holds_up_no_other_or_it_says_so",
        "keys::a_blocked_key_goes_on_when_its_message_is_parked",
    ];
    all_fail(Some(Broken::KeyLost), None, &names);
}

#[test]
fn a_broker_that_hands_out_the_newest_first() {
    all_fail(Some(Broken::OrderReversed), None, &["keys::a_blocked_key_comes_again_with_its_connection"]);
}
