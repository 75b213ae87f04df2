//! Mutation tests of the inbox suite: when the broker or the store violates a guarantee, the tests for it must fail.

mod relay;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::driver::store::{self, Defect};
use aftercommit_conformance::trial::{self, Outcome, Trial};
use aftercommit_end_to_end::inbox_fixtures::SqliteInboxFixture;
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_memory::driver::Broken;
use test_support::memory;
use test_support::suites::{self, AnyInboxFixture};

/// Uses a shorter timeout if the broker is broken, or the store (`other`), since tests then wait until it expires.
fn fixture(broken: Option<Broken>, other: bool) -> memory::Fixture {
    let timeout = if broken.is_some() || other { Duration::from_secs(30) } else { TIMEOUT };
    memory::Fixture { broken, timeout, ..memory::Fixture::default() }
}

fn failing(broken: Option<Broken>, defect: Option<Defect>, names: &[&str]) -> Vec<String> {
    let broker: Arc<dyn BrokerFixture> = Arc::new(fixture(broken, defect.is_some()));
    let inbox_fixture = AnyInboxFixture::broken(SqliteInboxFixture, defect.unwrap_or(Defect::None));
    failing_of(&suites::inbox(&broker, &inbox_fixture), names)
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
        "once::message_delivered_three_times_is_applied_once",
        "once::duplicate_in_the_next_batch_is_skipped",
        "once::duplicate_across_two_instances_is_skipped",
        "parallel::instances_of_one_consumer_share_an_inbox",
    ];
    all_fail(None, Some(Defect::ClaimAlwaysSucceeds), &names);
}

#[test]
fn claim_that_never_succeeds_is_detected() {
    all_fail(None, Some(Defect::ClaimNeverSucceeds), &["once::message_is_applied_once_and_acknowledged"]);
}

#[test]
fn proof_that_always_succeeds_is_detected() {
    let names = [
        "failure::swallowed_sql_error_is_never_acknowledged_as_applied",
        "failure::raw_rollback_is_never_acknowledged_as_applied",
    ];
    all_fail(None, Some(Defect::ProofAlwaysHolds), &names);
}

#[test]
fn commit_that_rolls_back_is_detected() {
    let defect = Defect::Store(store::Broken::CommitsNothing);
    all_fail(None, Some(defect), &["once::message_is_applied_once_and_acknowledged"]);
}

#[test]
fn commit_reported_as_refused_is_detected() {
    // A successful commit reported as refused counts an attempt for an applied message.
    all_fail(None, Some(Defect::CommitReportsRefused), &["once::message_is_applied_once_and_acknowledged"]);
}

#[test]
fn claim_kept_for_an_unhandled_message_is_detected() {
    all_fail(None, Some(Defect::UnclaimIsNoOp), &["batch::slow_batch_commits_in_parts"]);
}

#[test]
fn uncleared_failure_count_is_detected() {
    all_fail(
        None,
        Some(Defect::ForgetIsNoOp),
        &["failure::exhausted_message_is_dead_lettered_with_diagnostics"],
    );
}

#[test]
fn cumulative_acknowledgement_is_detected() {
    let names = ["parallel::out_of_order_acks_leave_the_unsettled_message_for_redelivery"];
    all_fail(Some(Broken::AckTakesAllBefore), None, &names);
}

#[test]
fn confirmed_unroutable_dead_letter_is_detected() {
    let names = ["outage::missing_dead_letter_destination_keeps_the_original"];
    all_fail(Some(Broken::UnroutableSaysOk), None, &names);
}

#[test]
fn ignored_redelivery_delay_is_detected() {
    all_fail(
        Some(Broken::AfterComesAtOnce),
        None,
        &["once::failed_message_is_retried_after_its_delay_and_applied_once"],
    );
}

#[test]
fn uncleared_start_count_is_detected() {
    all_fail(
        None,
        Some(Defect::StartsAreNeverForgotten),
        &["crash::ordinary_failures_do_not_count_towards_the_crash_limit"],
    );
}

#[test]
fn uncounted_starts_are_detected() {
    let names = ["crash::crash_limit_dead_letters_only_the_crashing_message"];
    all_fail(None, Some(Defect::StartsAreNotCounted), &names);
}

#[test]
fn first_delivery_flagged_as_redelivered_is_detected() {
    all_fail(Some(Broken::FirstSaysAgain), None, &["crash::first_deliveries_record_no_start"]);
}

#[test]
fn retry_tier_without_delay_is_detected() {
    let names = ["retry::message_is_retried_unchanged_after_each_delay_then_dead_lettered"];
    all_fail(Some(Broken::TierComesAtOnce), None, &names);
}

#[test]
fn retry_routed_to_every_consumer_is_detected() {
    all_fail(Some(Broken::AgainToEverybody), None, &["retry::retry_reaches_only_its_own_consumer"]);
}

#[test]
fn ignored_acknowledgement_is_detected() {
    let names = ["retry::retries_delayed_by_the_broker_use_no_prefetch_slot"];
    all_fail(Some(Broken::AckForgets), None, &names);
}

#[test]
fn loss_of_released_messages_is_detected() {
    let names = [
        "retry::only_failure_classes_with_delays_are_retried",
        "keys::shutdown_releases_the_messages_of_a_blocked_key",
    ];
    all_fail(Some(Broken::GiveBackLoses), None, &names);
}

#[test]
fn loss_of_dead_letters_is_detected() {
    let names = ["retry::on_dead_letter_runs_once_per_confirmed_dead_letter"];
    all_fail(Some(Broken::DeadLettersVanish), None, &names);
}

#[test]
fn loss_of_keys_is_detected() {
    let names = [
        "keys::key_order_is_kept_across_retries",
        "keys::key_order_is_kept_when_batches_are_bisected",
        "keys::blocked_key_delays_no_other_key_or_fails_readiness",
        "keys::blocked_key_resumes_when_its_dead_letter_is_confirmed",
    ];
    all_fail(Some(Broken::KeyLost), None, &names);
}

#[test]
fn reversed_delivery_order_is_detected() {
    all_fail(
        Some(Broken::OrderReversed),
        None,
        &["keys::blocked_key_keeps_its_order_after_a_connection_loss"],
    );
}
