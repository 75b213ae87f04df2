//! Mutation tests of the inbox suite: when the broker or the store violates a guarantee, the tests for it must fail.

mod broken_store;
mod relay;
#[path = "../../../crates/aftercommit-memory/tests/stage/mod.rs"]
#[expect(dead_code, reason = "its runtime has virtual time, which databases do not support")]
mod stage;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::inbox;
use aftercommit_conformance::trial::{self, Outcome, Trial};
use aftercommit_integration_tests::until::TIMEOUT;
use aftercommit_memory::Broken;

use broken_store::{BrokenBooks, Defect};

/// Uses a shorter timeout if the broker is broken, or the store (`other`), since tests then wait until it expires.
fn fixture(broken: Option<Broken>, other: bool) -> stage::Fixture {
    let patience = if broken.is_some() || other { Duration::from_secs(30) } else { TIMEOUT };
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
fn claim_that_always_succeeds_is_detected() {
    let names = [
        "once::delivered_three_times_applied_once",
        "once::h11_the_same_id_at_the_end_of_a_batch_and_the_start_of_the_next",
        "once::h11_the_same_id_in_batches_of_two_instances",
        "parallel::h04_two_instances_share_one_identity",
    ];
    all_fail(None, Some(Defect::ClaimAlwaysSucceeds), &names);
}

#[test]
fn claim_that_never_succeeds_is_detected() {
    all_fail(None, Some(Defect::ClaimNeverSucceeds), &["once::applied_once_and_confirmed"]);
}

#[test]
fn proof_that_always_succeeds_is_detected() {
    let names = [
        "failure::a_swallowed_sql_error_is_never_confirmed_as_applied",
        "failure::a_raw_rollback_is_never_confirmed_as_applied",
    ];
    all_fail(None, Some(Defect::ProofAlwaysHolds), &names);
}

#[test]
fn commit_that_rolls_back_is_detected() {
    all_fail(None, Some(Defect::CommitDidNotHappen), &["once::applied_once_and_confirmed"]);
}

#[test]
fn commit_reported_as_refused_is_detected() {
    // A successful commit reported as refused counts an attempt for an applied message.
    all_fail(None, Some(Defect::CommitReportsRefused), &["once::applied_once_and_confirmed"]);
}

#[test]
fn claim_kept_for_an_unhandled_message_is_detected() {
    all_fail(None, Some(Defect::UnclaimIsNoOp), &["batch::a_slow_batch_commits_in_parts"]);
}

#[test]
fn uncleared_failure_count_is_detected() {
    all_fail(None, Some(Defect::ForgetIsNoOp), &["failure::attempts_used_up_are_parked_with_diagnostics"]);
}

#[test]
fn cumulative_acknowledgement_is_detected() {
    let names = ["parallel::h23_settling_out_of_order_returns_only_the_open_one"];
    all_fail(Some(Broken::AckTakesAllBefore), None, &names);
}

#[test]
fn confirmed_unroutable_dead_letter_is_detected() {
    let names = ["outage::a_missing_dead_letter_destination_keeps_the_original"];
    all_fail(Some(Broken::UnroutableSaysOk), None, &names);
}

#[test]
fn ignored_redelivery_delay_is_detected() {
    all_fail(Some(Broken::AfterComesAtOnce), None, &["once::a_failure_comes_again_and_is_applied_once"]);
}

#[test]
fn uncleared_start_count_is_detected() {
    all_fail(None, Some(Defect::StartsAreNeverForgotten), &["crash::an_orderly_end_forgets_the_starts"]);
}

#[test]
fn uncounted_starts_are_detected() {
    let names = ["crash::a_message_with_too_many_starts_is_parked_and_its_neighbours_are_applied"];
    all_fail(None, Some(Defect::StartsAreNotCounted), &names);
}

#[test]
fn first_delivery_flagged_as_redelivered_is_detected() {
    all_fail(Some(Broken::FirstSaysAgain), None, &["crash::the_clean_path_counts_no_start"]);
}

#[test]
fn retry_tier_without_delay_is_detected() {
    let names = ["retry::it_comes_again_in_time_and_as_it_was_until_it_is_parked"];
    all_fail(Some(Broken::TierComesAtOnce), None, &names);
}

#[test]
fn retry_routed_to_every_consumer_is_detected() {
    all_fail(Some(Broken::AgainToEverybody), None, &["retry::it_comes_again_to_its_own_consumer_alone"]);
}

#[test]
fn ignored_acknowledgement_is_detected() {
    let names = ["retry::what_waits_at_the_broker_takes_no_place_of_the_prefetch"];
    all_fail(Some(Broken::AckForgets), None, &names);
}

#[test]
fn loss_of_released_messages_is_detected() {
    let names = [
        "retry::a_class_with_delays_is_tried_again_and_others_are_not",
        "keys::a_blocked_key_is_given_back_at_a_shutdown",
    ];
    all_fail(Some(Broken::GiveBackLoses), None, &names);
}

#[test]
fn loss_of_dead_letters_is_detected() {
    let names = ["retry::whoever_wants_to_know_is_told_once_of_each_letter"];
    all_fail(Some(Broken::DeadLettersVanish), None, &names);
}

#[test]
fn loss_of_keys_is_detected() {
    let names = [
        "keys::their_order_holds_over_failures",
        "keys::their_order_holds_where_batches_are_halved",
        "keys::a_blocked_key_holds_up_no_other_or_it_says_so",
        "keys::a_blocked_key_goes_on_when_its_message_is_parked",
    ];
    all_fail(Some(Broken::KeyLost), None, &names);
}

#[test]
fn reversed_delivery_order_is_detected() {
    all_fail(Some(Broken::OrderReversed), None, &["keys::a_blocked_key_comes_again_with_its_connection"]);
}
