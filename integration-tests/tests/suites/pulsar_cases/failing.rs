//! H26: on every subscription type, a failing message follows our backoff and attempt limit while others proceed.

use aftercommit_integration_tests::member::{Business, Step, database, end, forget, outcomes};
use aftercommit_integration_tests::until::{PATIENCE, until_true};
use aftercommit_pulsar::SubscriptionType;

use super::Done;
use super::foreign::{self, body, property, read};
use super::place::{BACKOFF, Place, id_of, start};

trials! { "h26":
    a_failing_message_is_given_up_on_shared,
    a_failing_message_is_given_up_on_key_shared,
    a_failing_message_is_given_up_on_failover,
    a_failing_message_is_given_up_on_exclusive,
}

async fn a_failing_message_is_given_up_on_shared() -> Done {
    given_up(SubscriptionType::Shared).await
}

async fn a_failing_message_is_given_up_on_key_shared() -> Done {
    given_up(SubscriptionType::KeyShared).await
}

async fn a_failing_message_is_given_up_on_failover() -> Done {
    given_up(SubscriptionType::Failover).await
}

async fn a_failing_message_is_given_up_on_exclusive() -> Done {
    given_up(SubscriptionType::Exclusive).await
}

async fn given_up(kind: SubscriptionType) -> Done {
    let (place, database) = (Place::new(None).await?, database().await?);
    let bad = id_of(0, 0);
    let fails = bad.clone();
    let business = Business::new(move |id| if id == fails { Step::Fail } else { Step::Apply });
    place.send_by_key(5, 20).await?;
    // A long deadline, because a copy whose confirmation times out is published again.
    let config = place.config().with_subscription_type(kind).with_publish_deadline(PATIENCE)?;
    let member = start(&place, config, &database, &business, |consumer| consumer.max_batch(1)).await?;
    until_true("it is parked", PATIENCE, || outcomes(place.consumer(), "parked") == 1).await;
    let others: Vec<_> =
        (0..5).flat_map(|key| (0..20).map(move |number| id_of(key, number))).skip(1).collect();
    database.has_one_effect_each(&others, PATIENCE).await;
    place.until_no_backlog().await;
    end(member).await?;
    let calls = business.call_times(&bad);
    assert_eq!(calls.len(), 3, "as many attempts as the policy has");
    for pair in calls.windows(2) {
        // Jitter shortens the delay by up to 10%.
        assert!(pair[1] - pair[0] >= BACKOFF * 9 / 10, "again after {:?}", pair[1] - pair[0]);
    }
    let letters = foreign::does(&place, vec![read(&place.letters())]).await?.remove(0);
    let found: Vec<_> = letters.iter().map(|letter| (body(letter), property(letter, "messageId"))).collect();
    assert_eq!(found, [(bad.clone().into_bytes(), Some(&*bad))]);
    forget(database).await;
    Ok(())
}
