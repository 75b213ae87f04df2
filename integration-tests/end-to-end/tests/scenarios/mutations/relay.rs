//! Mutation tests of the relay suite, with an outbox or a broker that violates a guarantee.

use std::sync::Arc;

use aftercommit_conformance::broker::BrokerFixture;
use aftercommit_conformance::driver::outbox::{Broken as BrokenOutbox, BrokenFixture};
use aftercommit_memory::driver::Broken;
use test_support::suites::{self, AnyOutboxFixture};

use super::{failing_of, fixture};

fn failing(broker: Option<Broken>, outbox: Option<BrokenOutbox>, names: &[&str]) -> Vec<String> {
    let broker: Arc<dyn BrokerFixture> = Arc::new(fixture(broker, outbox.is_some()));
    let sqlite = test_support::sql::sqlite::outbox::Fixture(std::env::temp_dir());
    let database = match outbox {
        Some(broken) => AnyOutboxFixture::new(BrokenFixture::new(sqlite, broken)),
        None => AnyOutboxFixture::new(sqlite),
    };
    failing_of(&suites::relay(&broker, &database), names)
}

fn all_fail(broker: Option<Broken>, outbox: Option<BrokenOutbox>, names: &[&str]) {
    assert_eq!(failing(broker, outbox, names), names, "must fail with {broker:?} {outbox:?}");
    assert!(failing(None, None, names).is_empty(), "failed without an injected defect");
}

#[test]
fn confirmed_unroutable_event_is_detected() {
    let names = ["refusal::unroutable_events_are_published_once_the_route_is_restored"];
    all_fail(Some(Broken::UnroutableSaysOk), None, &names);
}

#[test]
fn confirmed_oversized_event_is_detected() {
    all_fail(Some(Broken::TooLargeSaysOk), None, &["refusal::oversized_event_fails_without_a_retry"]);
}

#[test]
fn duplicated_publish_is_detected() {
    all_fail(Some(Broken::PublishTwice), None, &["order::published_events_reach_the_queue_once"]);
}

#[test]
fn lease_that_never_expires_is_detected() {
    all_fail(
        None,
        Some(BrokenOutbox::HoldsForEver),
        &["crash::successor_publishes_everything_after_a_crash_at_any_step"],
    );
}

#[test]
fn completion_without_the_lease_is_detected() {
    let names = ["crash::relay_frozen_past_its_lease_changes_nothing"];
    all_fail(None, Some(BrokenOutbox::CompletesAnything), &names);
}

#[test]
fn unordered_claims_are_detected() {
    let names = [
        "order::two_relays_keep_the_order_of_each_aggregate",
        "order::aggregate_order_survives_a_freeze_a_refusal_and_a_crash",
    ];
    all_fail(None, Some(BrokenOutbox::ForgetsOrder), &names);
}

#[test]
fn lost_response_counted_as_an_attempt_is_detected() {
    let names = ["outage::lost_confirmation_causes_a_resend_with_the_same_id"];
    all_fail(None, Some(BrokenOutbox::CountsSilence), &names);
}

#[test]
fn retry_of_failed_events_is_detected() {
    all_fail(
        None,
        Some(BrokenOutbox::RetriesFailed),
        &["refusal::missing_destination_fails_only_its_own_event"],
    );
}
