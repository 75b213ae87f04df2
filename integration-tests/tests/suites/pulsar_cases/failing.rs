//! H26: on every subscription type, a failing message follows our backoff and attempt limit while others proceed.

use aftercommit_integration_tests::member::{Step, TestHandler, database, end, outcomes};
use aftercommit_integration_tests::until::{PATIENCE, until_true};
use aftercommit_pulsar::SubscriptionType;

use super::foreign::{self, body, property, read};
use super::place::{BACKOFF, Setup, id_of, start};
use crate::support::TestResult;

trials! { "h26":
    a_failing_message_is_given_up_on_shared,
    a_failing_message_is_given_up_on_key_shared,
    a_failing_message_is_given_up_on_failover,
    a_failing_message_is_given_up_on_exclusive,
}

async fn a_failing_message_is_given_up_on_shared() -> TestResult {
    is_dead_lettered(SubscriptionType::Shared).await
}

async fn a_failing_message_is_given_up_on_key_shared() -> TestResult {
    is_dead_lettered(SubscriptionType::KeyShared).await
}

async fn a_failing_message_is_given_up_on_failover() -> TestResult {
    is_dead_lettered(SubscriptionType::Failover).await
}

async fn a_failing_message_is_given_up_on_exclusive() -> TestResult {
    is_dead_lettered(SubscriptionType::Exclusive).await
}

async fn is_dead_lettered(kind: SubscriptionType) -> TestResult {
    let (setup, database) = (Setup::new(None).await?, database().await?);
    let bad = id_of(0, 0);
    let fails = bad.clone();
    let handler = TestHandler::new(move |id| if id == fails { Step::Fail } else { Step::Apply });
    setup.send_by_key(5, 20).await?;
    // A long deadline, because a copy whose confirmation times out is published again.
    let config = setup.config().with_subscription_type(kind).with_publish_deadline(PATIENCE)?;
    let member = start(&setup, config, &database, &handler, |consumer| consumer.max_batch(1)).await?;
    until_true("it is dead-lettered", PATIENCE, || outcomes(setup.consumer(), "parked") == 1).await;
    let others: Vec<_> =
        (0..5).flat_map(|key| (0..20).map(move |number| id_of(key, number))).skip(1).collect();
    database.has_one_effect_each(&others, PATIENCE).await;
    setup.until_no_backlog().await;
    end(member).await?;
    let calls = handler.call_times(&bad);
    assert_eq!(calls.len(), 3, "attempts differ from the retry policy");
    for pair in calls.windows(2) {
        // Jitter shortens the delay by up to 10%.
        assert!(pair[1] - pair[0] >= BACKOFF * 9 / 10, "retry after {:?}", pair[1] - pair[0]);
    }
    let letters = foreign::run(&setup, vec![read(&setup.letters())]).await?.remove(0);
    let found: Vec<_> = letters.iter().map(|letter| (body(letter), property(letter, "messageId"))).collect();
    assert_eq!(found, [(bad.clone().into_bytes(), Some(&*bad))]);
    database.drop_schema().await;
    Ok(())
}
