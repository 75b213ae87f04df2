use aftercommit_core::{Failure, FailureClass};
use time::OffsetDateTime;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const AT_BROKER: Facts =
    Facts { is_stored: false, blocks_key: false, is_copy: false, has_room: true, jitter: 1.0 };
const BLOCKING: Facts = Facts { blocks_key: true, ..AT_BROKER };
const STORED: Facts = Facts { is_stored: true, ..BLOCKING };

/// With the default delays, on a source that holds a message for at most ten minutes.
fn policy(facts: Facts) -> Policy {
    let retry =
        if facts.blocks_key { RetryPolicy::default().blocking_keys() } else { RetryPolicy::default() };
    let mut capabilities = Capabilities::new("any", 100);
    capabilities.delay = Delay::Held { longest: SECOND * 600 };
    Policy { retry, capabilities, has_tiers: true, max_retry_after: SECOND * 3600, stored_retry_delay: None }
}

fn next(reason: &Reason, facts: Facts) -> State {
    decide(reason, &policy(facts), facts)
}

fn attempt(failed: Failed, count: u32, recorded: Recorded) -> Reason {
    Reason::Attempt(
        failed,
        Failures::new(count, OffsetDateTime::UNIX_EPOCH, OffsetDateTime::UNIX_EPOCH),
        recorded,
    )
}

fn held(seconds: u32, blocks_key: bool) -> State {
    State::Held { delay: SECOND * seconds, blocks_key }
}

fn tier(tier: u32, delay: u32) -> State {
    State::RetryTier { tier: SECOND * tier, delay: SECOND * delay }
}

#[test]
fn attempts_follow_the_policy_in_every_storage() {
    let after = |count| {
        [AT_BROKER, BLOCKING, STORED]
            .map(|facts| next(&attempt(Failed::transient("503"), count, Recorded::No), facts))
    };
    assert_eq!(after(1), [tier(30, 30), held(30, true), State::Stored(SECOND * 30)]);
    assert_eq!(after(3), [tier(1800, 1800), held(600, true), State::Stored(SECOND * 1800)]);
    assert_eq!(after(4), [false, false, true].map(|is_stored| State::DeadLetter { is_stored }));
}

#[test]
fn named_delay_is_spent_whole_up_to_its_limit() {
    let named =
        |seconds| attempt(Failure::transient("429").retry_after(SECOND * seconds).into(), 1, Recorded::No);
    assert_eq!(next(&named(350), AT_BROKER), tier(300, 350));
    assert_eq!(next(&Reason::NotDue(SECOND * 20), AT_BROKER), State::Released(SECOND * 20));
    assert_eq!(next(&named(900), BLOCKING), held(900, true));
    assert_eq!(next(&named(9000), STORED), State::Stored(SECOND * 3600));
}

#[test]
fn uncounted_failure_leaves_the_client_only_without_room_and_order() {
    let after = |facts| next(&Reason::Uncounted(Failed::transient("503")), facts);
    assert_eq!([AT_BROKER, STORED].map(after), [held(5, false), State::Stored(SECOND * 5)]);
    assert_eq!(
        [AT_BROKER, BLOCKING].map(|facts| after(Facts { has_room: false, ..facts })),
        [tier(30, 30), held(5, true)]
    );
}

#[test]
fn inbox_record_prevents_a_dead_letter_unless_the_handler_committed_it() {
    assert_eq!(
        next(&attempt(Failed::new(FailureClass::Poison, "invalid"), 1, Recorded::Yes), STORED),
        State::Acknowledged
    );
    let committed = Failed { broke_transaction: true, ..Failed::transient("ended") };
    assert_eq!(next(&attempt(committed, 1, Recorded::Yes), STORED), State::DeadLetter { is_stored: true });
}

#[test]
fn message_in_flight_elsewhere_blocks_its_key_under_any_policy() {
    assert_eq!([AT_BROKER, STORED].map(|facts| next(&Reason::InFlight(SECOND), facts)), [held(1, true); 2]);
}

#[test]
fn test_mode_replaces_only_the_delays_in_the_failure_table() {
    let day = Duration::from_hours(24);
    let in_test = |reason: &Reason, facts| {
        decide(reason, &Policy { stored_retry_delay: Some(day), ..policy(facts) }, facts)
    };
    let failure = |count| attempt(Failed::transient("503"), count, Recorded::No);
    let named = attempt(Failure::transient("429").retry_after(SECOND).into(), 1, Recorded::No);
    for reason in [failure(1), named, Reason::Uncounted(Failed::transient("503"))] {
        assert_eq!(in_test(&reason, STORED), State::Stored(day), "{reason:?}");
    }
    assert_eq!(in_test(&failure(1), AT_BROKER), tier(30, 30));
    assert_eq!(in_test(&failure(4), STORED), State::DeadLetter { is_stored: true });
    assert_eq!(in_test(&Reason::Busy, STORED), held(1, true));
}
