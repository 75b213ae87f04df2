//! Mutation tests of the relay suite, with an outbox or a broker that violates a guarantee.

use std::sync::Arc;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::outbox::Broken as BrokenOutbox;
use aftercommit_integration_tests::suites::relay_on_sqlite;
use aftercommit_memory::Broken;

use super::{failing_of, fixture};

fn failing(broker: Option<Broken>, outbox: Option<BrokenOutbox>, names: &[&str]) -> Vec<String> {
    let broker: Arc<dyn BrokerFixture> = Arc::new(fixture(broker, outbox.is_some()));
    failing_of(&relay_on_sqlite(&broker, outbox), names)
}

fn all_fail(broker: Option<Broken>, outbox: Option<BrokenOutbox>, names: &[&str]) {
    assert_eq!(failing(broker, outbox, names), names, "must fail with {broker:?} {outbox:?}");
    assert!(failing(None, None, names).is_empty(), "failed without an injected defect");
}

#[test]
fn confirmed_unroutable_event_is_detected() {
    let names = ["refusal::h17_without_a_route_nothing_is_published_and_after_the_repair_it_leaves"];
    all_fail(Some(Broken::UnroutableSaysOk), None, &names);
}

#[test]
fn confirmed_oversized_event_is_detected() {
    all_fail(Some(Broken::TooLargeSaysOk), None, &["refusal::h15_what_is_too_large_fails_at_once"]);
}

#[test]
fn duplicated_publish_is_detected() {
    all_fail(Some(Broken::PublishTwice), None, &["leaving::what_is_published_is_in_the_queue"]);
}

#[test]
fn lease_that_never_expires_is_detected() {
    all_fail(None, Some(BrokenOutbox::HoldsForEver), &["crash::killed_at_any_step_another_relay_finishes"]);
}

#[test]
fn completion_without_the_lease_is_detected() {
    let names = ["crash::a_relay_that_stood_still_past_its_lease_changes_nothing"];
    all_fail(None, Some(BrokenOutbox::CompletesAnything), &names);
}

#[test]
fn unordered_claims_are_detected() {
    let names = [
        "leaving::h14_two_relays_keep_each_aggregates_order",
        "leaving::h14_a_relay_that_stands_still_is_refused_or_dies_breaks_no_order",
    ];
    all_fail(None, Some(BrokenOutbox::ForgetsOrder), &names);
}

#[test]
fn lost_response_counted_as_an_attempt_is_detected() {
    let names = ["outage::h17_a_lost_answer_is_sent_again_under_the_same_id"];
    all_fail(None, Some(BrokenOutbox::CountsSilence), &names);
}

#[test]
fn retry_of_failed_events_is_detected() {
    all_fail(None, Some(BrokenOutbox::RetriesFailed), &["refusal::h15_a_missing_destination_harms_no_other"]);
}
