//! On every subscription type, a failing message follows the consumer's backoff and attempt limit while others proceed.

use aftercommit_end_to_end::test_consumer::{Step, TestHandler, database, outcomes, shut_down};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_pulsar::SubscriptionType;

use super::fixture::{BACKOFF, Setup, id_of, start};
use super::python_client::{self, body, property};
use crate::support::TestResult;

trials! { "failing":
    message_is_retried_and_dead_lettered_on_shared = is_dead_lettered(SubscriptionType::Shared),
    message_is_retried_and_dead_lettered_on_key_shared = is_dead_lettered(SubscriptionType::KeyShared),
    message_is_retried_and_dead_lettered_on_failover = is_dead_lettered(SubscriptionType::Failover),
    message_is_retried_and_dead_lettered_on_exclusive = is_dead_lettered(SubscriptionType::Exclusive),
}

async fn is_dead_lettered(kind: SubscriptionType) -> TestResult {
    let (setup, database) = (Setup::new(None).await?, database().await?);
    let bad = id_of(0, 0);
    let fails = bad.clone();
    let handler = TestHandler::new(move |id| if id == fails { Step::Fail } else { Step::Apply });
    setup.send_by_key(5, 20).await?;
    // A long deadline, because a copy whose confirmation times out is published again.
    let config = setup.config().with_subscription_type(kind).with_publish_deadline(TIMEOUT)?;
    let member = start(&setup, config, &database, &handler, |consumer| consumer.max_batch(1)).await?;
    until_true("it is dead-lettered", TIMEOUT, || outcomes(setup.consumer(), "parked") == 1).await;
    let others: Vec<_> =
        (0..5).flat_map(|key| (0..20).map(move |number| id_of(key, number))).skip(1).collect();
    database.expect_one_effect_each(&others, TIMEOUT).await;
    setup.until_no_backlog().await;
    shut_down(member).await?;
    let calls = handler.call_times(&bad);
    assert_eq!(calls.len(), 3, "attempts differ from the retry policy");
    for pair in calls.windows(2) {
        // Jitter shortens the delay by up to 10%.
        assert!(pair[1] - pair[0] >= BACKOFF * 9 / 10, "retry after {:?}", pair[1] - pair[0]);
    }
    let dead_letters = python_client::read_all(&setup, &setup.dead_letter_topic()).await?;
    let found: Vec<_> = dead_letters
        .iter()
        .map(|dead_letter| (body(dead_letter), property(dead_letter, "messageId")))
        .collect();
    assert_eq!(found, [(bad.clone().into_bytes(), Some(&*bad))]);
    database.drop_schema().await;
    Ok(())
}
